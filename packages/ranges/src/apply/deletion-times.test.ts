import { ByteReader, ByteWriter } from '@cordillera/base'
import { expect, it } from 'vitest'
import { DeletionTimes } from './deletion-times.js'

it('bounds every deletion, and spares keys under other prefixes', () => {
  const times = new DeletionTimes()
  const keyOf = (i: number) => `${i % 2 === 0 ? 'jobs' : 'sessions'}:${(i * 7919) % 10_007}`
  for (let i = 1; i <= 5_000; i++) times.note(keyOf(i), i)
  const writer = new ByteWriter()
  times.encode(writer)
  for (const one of [times, times.unite(times), DeletionTimes.decode(new ByteReader(writer.view()))]) {
    for (let i = 1; i <= 5_000; i++) expect(one.of(keyOf(i))).toBeGreaterThanOrEqual(i)
    for (let i = 0; i < 100; i++) expect(one.of(`orders:${i}`)).toBe(0)
  }
})
