import { expect, test } from 'vitest'
import { embeddedCacheSizes, serverCacheSizes } from './cache-sizes.js'

const MIB = 2 ** 20

/** Node.js gives the heap up to half of the memory. */
const memoryOf = (mib: number, heapMiB = mib / 2) => ({ bytes: mib * MIB, heapBytes: heapMiB * MIB })

test.for([
  [64, { memoryMiB: 16 }],
  [256, { memoryMiB: 32 }],
  [2_048, { memoryMiB: 256 }],
  [2_560, { memoryMiB: 256, rowCacheMiB: 80 }],
  [65_536, { memoryMiB: 256, rowCacheMiB: 256 }],
] as const)('a server with %i MiB takes %j', ([mib, sizes]) => {
  expect(serverCacheSizes(memoryOf(mib))).toEqual(sizes)
})

test('an application has memory for rows on a machine of 2 GiB, but not in a small container', () => {
  // The kernel keeps a part of a machine's memory for itself.
  const sizes = [256, 1_024, 1_800, 65_536].map((mib) => embeddedCacheSizes(16, memoryOf(mib)).rowCacheMiB)
  expect(sizes).toEqual([undefined, undefined, 56, 64])
})

test('a small heap limits the memory for rows, because it holds their keys', () => {
  expect(embeddedCacheSizes(16, memoryOf(65_536, 128)).rowCacheMiB).toBe(8)
  expect(serverCacheSizes(memoryOf(65_536, 512)).rowCacheMiB).toBeUndefined()
})

test('rows stay within a default that has more room for them than the process would give', () => {
  expect([255, 1_024].map((mib) => embeddedCacheSizes(mib, memoryOf(8_192)).rowCacheMiB)).toEqual([64, undefined])
})
