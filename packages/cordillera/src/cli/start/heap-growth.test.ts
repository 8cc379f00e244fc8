import { runInNewContext } from 'node:vm'
import { describe, expect, it, vi } from 'vitest'
import { growingPercent, releaseBuffersEarly } from './heap-growth.js'

vi.mock('node:os', async (original) => ({ ...(await original<object>()), totalmem: () => 256 * 2 ** 20 }))

const MIB = 1 << 20

describe('growingPercent', () => {
  it('lets small heaps grow to the target, and leaves other heaps to V8', () => {
    expect(growingPercent(32 * MIB, 256 * MIB)).toBe(700)
    expect(growingPercent(80 * MIB, 256 * MIB)).toBe(220)
    expect(growingPercent(81 * MIB, 256 * MIB)).toBe(0)
    expect(growingPercent(33 * MIB, 64 * MIB)).toBe(0)
  })
})

it.runIf(process.platform === 'linux')('a node in a small container returns the pages of a shrunken heap', () => {
  vi.useFakeTimers({ toFake: ['setInterval'] })
  releaseBuffersEarly()
  const collect: () => void = runInNewContext('gc')
  const garbage = Array.from({ length: 40_000 }, () => new Array(1_000).fill(0))
  vi.advanceTimersToNextTimer()
  const peakBytes = process.memoryUsage.rss()
  garbage.length = 0
  // The second collection waits until the first has freed its pages.
  collect()
  collect()
  vi.advanceTimersToNextTimer()
  expect(peakBytes - process.memoryUsage.rss()).toBeGreaterThan(150 * MIB)
})
