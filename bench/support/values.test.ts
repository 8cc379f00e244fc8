import { deflateRawSync } from 'node:zlib'
import { expect, test } from 'vitest'
import { namesOf } from './flags.ts'
import { VALUE_KINDS, type ValueKind, valuePool } from './values.ts'

test.each(namesOf(VALUE_KINDS))('%s values differ from each other, and can be made again', (kind) => {
  const { values, valueAt } = valuePool(kind)
  expect(new Set(values.map((value) => value.toString('latin1'))).size).toBe(values.length)
  expect(valueAt(values.length + 7)).toEqual(VALUE_KINDS[kind](7))
})

test('a million documents are about a gigabyte', () => {
  const { meanBytes } = valuePool('json')
  expect(meanBytes).toBeGreaterThan(990)
  expect(meanBytes).toBeLessThan(1_050)
})

test('documents compress, and random values do not', () => {
  const ratioOf = (kind: ValueKind) => {
    const block = Buffer.concat(Array.from({ length: 16 }, (_, i) => VALUE_KINDS[kind](i)))
    return deflateRawSync(block).length / block.length
  }
  expect(ratioOf('json')).toBeGreaterThan(0.2)
  expect(ratioOf('json')).toBeLessThan(0.5)
  expect(ratioOf('random')).toBeGreaterThan(0.99)
})
