import { expect, it, vi } from 'vitest'
import { processMetrics } from './process-metrics.js'

it('renders each metric with its help and type', () => {
  expect(processMetrics()).toMatch(/^(?:# HELP (\w+) .+\n# TYPE \1 (?:counter|gauge)\n\1 [\d.]+\n){6,}$/)
})

it('leaves out a metric that cannot be read', () => {
  expect(processMetrics()).toContain('process_resident_memory_bytes')
  vi.spyOn(process.memoryUsage, 'rss').mockImplementationOnce(() => {
    throw new Error('EMFILE')
  })
  expect(processMetrics()).not.toContain('process_resident_memory_bytes')
})
