import { expect, test } from 'vitest'
import type { MemoryReport } from '../health-stats/health-stats-report.js'
import type { DoctorInput } from './doctor-input.js'
import { checkMemory } from './memory-checks.js'

const HEALTHY = { usedBytes: 89, limitBytes: 100, heapUsedBytes: 39, heapLimitBytes: 50 }

function findingsOf(changes: Partial<MemoryReport>): string[] {
  const memory = { ...HEALTHY, kills: { agoMs: [], cause: '' }, ...changes }
  const input = {
    reports: [{ nodeId: 2, healthStats: { memory } }],
    nameOf: () => '',
    wallMs: 1e12,
  } as unknown as DoctorInput
  return Array.from(checkMemory(input), ({ severity, title }) => `${severity}: ${title}`)
}

test('a node near either memory limit gets a warning', () => {
  expect(findingsOf({})).toEqual([])
  expect(findingsOf({ usedBytes: 90 })).toEqual(['warning: Node 2 is nearly out of memory'])
  expect(findingsOf({ heapUsedBytes: 40 })).toEqual(['warning: Node 2 is nearly out of memory'])
})

test('a kill is a warning for an hour, and then a note', () => {
  expect(findingsOf({ kills: { agoMs: [4e6], cause: '' } })).toEqual(['info: Node 2 ran out of memory'])
  expect(findingsOf({ kills: { agoMs: [4e6, 3e6], cause: '' } })).toEqual([
    'warning: Node 2 ran out of memory 2 times in the last 24 hours',
  ])
})
