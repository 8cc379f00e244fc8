import { Buffer } from 'node:buffer'
import { seededHashOfKey } from '@cordillera/base'
import { type Descriptor, type Mutation, SafePoint } from '@cordillera/ranges'
import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { plainWritesOf } from '../testing/plain-writes.js'
import { Memtable } from './memtable.js'

const SEED = 0x9e3779b1
const descriptor: Descriptor = { rangeId: 2, start: '', end: null, epoch: { version: 1, confVersion: 1 }, replicas: [] }
/** Their lengths end at each position within a word and a unit. */
const KEYS = Array.from({ length: 40 }, (_, length) => '\xff\0k'.repeat(length).slice(0, length))

function factsOf(memtable: Memtable, keys: readonly string[], versions: number) {
  const { bytes, distinctBytes, newestVersion, sizes } = memtable
  const found = keys.flatMap((key) =>
    Array.from({ length: versions }, (_, i) => memtable.find(key, seededHashOfKey(key, SEED), i + 1)).map(
      (write) => write && `${write.version} ${write.value && Buffer.from(write.value).toHex()}`,
    ),
  )
  const spanBytes = sizes.bytesIn({ start: keys[9]!, end: null })
  return { bytes, distinctBytes, newestVersion, found, spanBytes, sorted: memtable.runsOver(descriptor) }
}

function expectSameAsDecoded(batches: readonly Mutation[][], keys: readonly string[], safePoint: SafePoint): void {
  const [plain, decoded] = [new Memtable(SEED), new Memtable(SEED)]
  for (const [i, mutations] of batches.entries()) {
    const writes = plainWritesOf(i + 1, mutations)
    plain.write(descriptor, writes, safePoint)
    decoded.write(descriptor, [...writes], safePoint)
  }
  expect(factsOf(plain, keys, batches.length)).toEqual(factsOf(decoded, keys, batches.length))
}

it('stores encoded groups as it stores their decoded writes', async () => {
  const mutation = fc
    .tuple(fc.constantFrom(...KEYS), fc.option(fc.uint8Array({ maxLength: 5 }), { freq: 3 }))
    .map(([key, value]): Mutation => (value === null ? { kind: 'delete', key } : { kind: 'put', key, value }))
  const batch = fc.uniqueArray(mutation, { minLength: 1, maxLength: 20, selector: ({ key }) => key })
  await fc.assert(
    fc.property(fc.array(batch, { maxLength: 6 }), fc.nat(6), (batches, safeAt) =>
      expectSameAsDecoded(batches, KEYS, SafePoint.of(safeAt)),
    ),
    { seed: 1 },
  )
})

it('grows in the middle of an encoded group', () => {
  const keys = Array.from({ length: 5_000 }, (_, i) => `${i}`.padEnd(i % 100, '.'))
  expectSameAsDecoded([keys.map((key) => ({ kind: 'put', key, value: Buffer.from(key) }))], keys, SafePoint.ZERO)
})
