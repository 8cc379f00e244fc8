import { expect, test } from 'vitest'
import { embeddedCacheSizes, serverCacheSizes } from './cache-sizes.js'
import { memoryLimits, planMemory } from './memory-plan.js'

const MIB = 2 ** 20

test.for([512, 600, 768, 1_024, 1_536, 2_048, 2_560, 3_072, 4_096, 65_536])(
  'all limits leave a sixth of %i MiB free',
  (mib) => {
    const bytes = mib * MIB
    // Node.js gives the heap up to half of a container.
    const available = { bytes, heapBytes: bytes / 2 }
    const { tableIndexes, ...others } = memoryLimits(serverCacheSizes(available), available)
    expect(Object.values(others).reduce((sum, limit) => sum + limit)).toBeLessThanOrEqual(bytes * 0.75)
    expect(tableIndexes).toBeLessThanOrEqual(bytes / 12)
  },
)

test.for([16, 33, 256, 16_384])('the caches stay within %i MiB', (mib) => {
  const { state, engine, logCacheBytes } = planMemory({ memoryMiB: mib })
  const bytes = state.memoryBytesMax + 2 * engine.writeBufferSize + engine.cacheSize + logCacheBytes
  expect(bytes).toBeLessThanOrEqual(mib * MIB)
  expect(state.rowCacheBudget).toBeUndefined()
})

test('all nodes of a process share one budget for rows, which counts among their limits', () => {
  const available = { bytes: 2_048 * MIB, heapBytes: 1_024 * MIB }
  const sizes = embeddedCacheSizes(16, available)
  const { rowCacheBudget } = planMemory(sizes).state
  expect(rowCacheBudget).toBeDefined()
  expect(planMemory(embeddedCacheSizes(40, available)).state.rowCacheBudget).toBe(rowCacheBudget)
  expect(memoryLimits(sizes, available).rowCache).toBe(64 * MIB)
})

test('memory for transactions follows the heap and the container, whichever is tighter', () => {
  const mibOf = (mib: number, heap: number) =>
    memoryLimits({ memoryMiB: 16 }, { bytes: mib * MIB, heapBytes: heap * MIB }).intents / MIB
  // Node.js gives a machine with 8 GiB a heap of 2 GiB.
  expect([mibOf(512, 256), mibOf(600, 4_096), mibOf(8_192, 2_048)]).toEqual([64, 100, 896])
})

const tablesOf = (memoryMiB: number, mib: number) =>
  planMemory({ memoryMiB }, { bytes: mib * MIB, heapBytes: 256 * MIB }).engine.maxOpenFiles

test('a small container keeps fewer tables open, because their indexes and filters take memory', () => {
  expect([512, 1_024, 2_048, 65_536].map((mib) => tablesOf(16, mib))).toEqual([227, 455, 910, 1_000])
})

test('a server keeps half as many tables open, because they are twice as large', () => {
  expect(
    [512, 2_048, 65_536].map((mib) =>
      tablesOf(serverCacheSizes({ bytes: mib * MIB, heapBytes: 256 * MIB }).memoryMiB, mib),
    ),
  ).toEqual([113, 455, 1_000])
})
