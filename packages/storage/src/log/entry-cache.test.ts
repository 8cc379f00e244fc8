import { EntryType, sealEntry } from '@cordillera/raft-core'
import { expect, test } from 'vitest'
import { CachedLogTail, EntryCache } from './entry-cache.js'

test('a tail that keeps growing outlasts idle ones, although it is older', () => {
  const cache = new EntryCache(35_000)
  const append = (tail: CachedLogTail): void => {
    const entry = sealEntry(1, tail.firstIndex + tail.count, EntryType.command, new Uint8Array(10_000))
    cache.count(tail.append([entry]))
    cache.touch(tail)
    cache.evict()
  }
  const tails = Array.from({ length: 4 }, () => new CachedLogTail(1))
  const counts = () => tails.map(({ count }) => count)
  for (const tail of tails) append(tail)
  expect(counts()).toEqual([0, 1, 1, 1])
  append(tails[1]!)
  expect(counts()).toEqual([0, 2, 0, 1])
  append(tails[1]!)
  expect(counts()).toEqual([0, 3, 0, 0])
})
