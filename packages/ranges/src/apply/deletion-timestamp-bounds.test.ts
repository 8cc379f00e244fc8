import { crc32 } from 'node:zlib'
import { ByteReader, ByteWriter, SeededRandom } from '@cordillera/base'
import { expect, it } from 'vitest'
import { DeletionTimestampBounds } from './deletion-timestamp-bounds.js'

it('bounds every deletion, and spares keys under other prefixes', () => {
  const times = new DeletionTimestampBounds()
  const keyOf = (i: number) => `${i % 2 === 0 ? 'jobs' : 'sessions'}:${(i * 7919) % 10_007}`
  for (let i = 1; i <= 5_000; i++) times.note(keyOf(i), i)
  const writer = new ByteWriter()
  times.encode(writer)
  for (const one of [times, times.unite(times), DeletionTimestampBounds.decode(new ByteReader(writer.view()))]) {
    for (let i = 1; i <= 5_000; i++) expect(one.of(keyOf(i))).toBeGreaterThanOrEqual(i)
    for (let i = 0; i < 100; i++) expect(one.of(`orders:${i}`)).toBe(0)
  }
})

it('blames no new key, even among the keys of a long history of deletions', () => {
  const random = new SeededRandom(1)
  const times = new DeletionTimestampBounds()
  const anyKey = () => `item:${random.below(2 ** 30).toString(16)}`
  let [version, conflicts] = [0, 0]
  while (version < 20_000) times.note(anyKey(), ++version)
  // Each transaction creates 1,000 keys, and overlaps with four deletions.
  for (let transactions = 0; transactions < 100; transactions++) {
    const snapshot = version
    for (let i = 0; i < 4; i++) times.note(anyKey(), ++version)
    if (Array.from({ length: 1_000 }, anyKey).some((key) => times.of(key) > snapshot)) conflicts++
  }
  expect(conflicts).toBe(0)
})

it('keeps more exact deletions only while they are new, also after a restart', () => {
  const encoded = (times: DeletionTimestampBounds): Uint8Array => {
    const writer = new ByteWriter()
    times.encode(writer)
    return writer.view()
  }
  const times = new DeletionTimestampBounds()
  for (let i = 1; i <= 10_000; i++) times.note(`job:${10_000 + 2 * i}`, i, 16_384)
  const restarted = DeletionTimestampBounds.decode(new ByteReader(encoded(times)))
  for (const one of [times, restarted]) {
    expect([one.advance(30_000_000), one.of('job:10003')]).toEqual([false, 0])
    expect([one.advance(31_000_000), one.advance(32_000_000)]).toEqual([true, false])
    for (let i = 1; i <= 10_000; i++) expect(one.of(`job:${10_000 + 2 * i}`)).toBeGreaterThanOrEqual(i)
    expect(encoded(one).length).toBeLessThan(20_000)
  }
  expect(encoded(restarted)).toEqual(encoded(times))
})

it('joins the same spans as release 0.1.0, because replicas must agree', () => {
  const [scattered, ascending] = [new DeletionTimestampBounds(), new DeletionTimestampBounds()]
  for (let i = 1; i <= 20_000; i++) {
    scattered.note(`${'k'.repeat((i % 5) * 50)}${(i * 7919) % 10_007}`, i)
    ascending.note(`${i >> 12}/${100_000 + i}`, i)
  }
  const writer = new ByteWriter()
  for (const one of [scattered.unite(ascending), scattered, ascending]) one.encode(writer)
  expect(crc32(writer.view())).toBe(4255268453)
})

it('evicts old deletions as soon as no new one stands before them, because replicas must agree', () => {
  const times = new DeletionTimestampBounds()
  const now = 100_000_000
  times.note('new', now, 16_384)
  // A resolved intent or an expired value may be older than the deletions before it.
  for (let i = 1; i <= 300; i++) times.note(`old ${i}`, i, 16_384)
  expect([times.advance(now), times.advance(now)]).toEqual([false, false])
  times.note('new', now + 1, 16_384)
  expect([times.advance(now + 1), times.advance(now + 1)]).toEqual([true, false])
})
