import { keyFromText } from '@cordillera/base'
import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { chooseBound, splitBound } from './split-bound.js'

it.each([
  ['within a keyspace', 'k\0api/4fSECRET', 'k\0api/7aSECRET', 'k\0api/7'],
  ['between keyspaces', 'a\0x', 'orders\0SECRET', 'orders\0S'],
  ['before the empty key', 'a\0x', 'orders\0', 'orders\0'],
  ['before a hashed keyspace', 'k\0x', 'k\x013SE\0CRET', 'k\x013'],
  ['between buckets', 'k\x013a', 'k\x014SECRET', 'k\x014'],
  ['within a bucket', 'k\x013a', 'k\x013bSECRET', 'k\x013b'],
  ['within a character', 'k\0日本', 'k\0曜日', 'k\0曜'],
  ['before a line feed', 'k\0\t', 'k\0\nSECRET', 'k\0\n'],
])('a bound %s', (_, low, high, bound) => {
  expect(splitBound(keyFromText(low), keyFromText(high))).toBe(keyFromText(bound))
})

it('a bound separates any two keys', async () => {
  const bytes = fc.string({ unit: fc.constantFrom(...'\0\x01ab\x80\xc3\xff'), maxLength: 6 })
  await fc.assert(
    fc.property(fc.uniqueArray(bytes, { minLength: 2, maxLength: 2 }), (keys) => {
      const [low, high] = keys.sort() as [string, string]
      const bound = splitBound(low, high)
      expect(low < bound && high.startsWith(bound)).toBe(true)
    }),
    { numRuns: 1_000 },
  )
})

it('a shorter bound wins only if it is near the middle', () => {
  const candidates = Object.entries({ a: 0.2, bb: 0.03, cc: 0.02, ccSECRET: 0 }).map(([key, offBy]) => ({ key, offBy }))
  expect([chooseBound(candidates), chooseBound([])]).toEqual(['cc', undefined])
})
