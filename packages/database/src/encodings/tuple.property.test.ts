import { Buffer } from 'node:buffer'
import * as fc from 'fast-check'
import { unpack } from 'fdb-tuple'
import { expect, it } from 'vitest'
import { decodeTuple, encodeTuple, type TuplePart } from './tuple.js'

const part: fc.Arbitrary<TuplePart> = fc.oneof(
  fc.constantFrom(null, false, true),
  fc.integer({ min: -2, max: 2 }),
  fc.oneof(fc.maxSafeInteger(), fc.double({ noNaN: true })).filter((n) => !Object.is(n, -0)),
  fc.string({ unit: fc.constantFrom('\0', '\x02', 'a', 'ÿ', '\ufeff', '\uffff', '😀'), maxLength: 3 }),
  fc.string({ unit: 'binary', maxLength: 200, size: 'max' }),
  fc.array(fc.constantFrom(0, 1, 255), { maxLength: 3 }).map((bytes) => Buffer.from(bytes)),
)
const tuple = fc.array(part, { maxLength: 4 })

function comparePart(a: TuplePart, b: TuplePart): number {
  const rank = (one: TuplePart) => (one === null ? -1 : ['object', 'string', 'number', 'boolean'].indexOf(typeof one))
  if (rank(a) !== rank(b) || a === null) return Math.sign(rank(a) - rank(b))
  if (typeof a === 'string' || Buffer.isBuffer(a)) return Buffer.compare(Buffer.from(a), Buffer.from(b as string))
  return a === b ? 0 : Math.sign(Number(a) - Number(b))
}

function compare(a: TuplePart[], b: TuplePart[]): number {
  const orders = a.slice(0, b.length).map((one, i) => comparePart(one, b[i]!))
  return orders.find((order) => order !== 0) ?? Math.sign(a.length - b.length)
}

it('returns every key as it was written', async () => {
  await fc.assert(
    fc.property(tuple, (key) => void expect(decodeTuple(encodeTuple(key))).toStrictEqual(key)),
    { numRuns: 1000 },
  )
})

it('sorts keys part by part and numbers by value, and never confuses two keys', async () => {
  await fc.assert(
    fc.property(tuple, tuple, tuple, (shared, ...ends) => {
      const [a, b] = [shared.concat(ends[0]), shared.concat(ends[1])]
      expect(Buffer.compare(encodeTuple(a), encodeTuple(b))).toBe(compare(a, b))
    }),
    { numRuns: 2000 },
  )
})

it.each<[TuplePart[], string]>([
  [[], ''],
  [[null, false, true], '00 26 27'],
  [['a\0', Buffer.of(0)], '02 61 00ff 00  01 00ff 00'],
  [[1, -1], '21 bff0000000000000  21 400fffffffffffff'],
  [[0, -0], '21 8000000000000000  21 8000000000000000'],
])('stores %o in the documented format', (key, hex) => {
  expect(encodeTuple(key).toString('hex')).toBe(hex.replaceAll(' ', ''))
})

it.each([undefined, Number.NaN, 1n, 'a\ud83d', '\ude00a', new Date(0), ['a'], Uint8Array.of(1), { type: 'double' }])(
  'refuses the part %o, and names its place',
  (bad) => {
    const refusal = { code: 'BAD_REQUEST', message: expect.stringContaining('index 1') }
    expect(() => encodeTuple(['a', bad as TuplePart])).toThrow(expect.objectContaining(refusal))
  },
)

it('refuses a key that is not an array, or that has a hole', () => {
  for (const key of ['a', 1, Buffer.of(1), new Array(1)])
    expect(() => encodeTuple(key as TuplePart[])).toThrow(expect.objectContaining({ code: 'BAD_REQUEST' }))
})

it.each(['0261', '02ff00', '21bff0', '1501', '0500', '20bf800000', '217fffffffffffffff', '21fff8000000000000', '26ff'])(
  'does not read %s, which it would never write',
  (hex) => {
    expect(() => decodeTuple(Buffer.from(hex, 'hex'))).toThrow('not written with the tuple encoding')
  },
)

it('reads exactly the bytes that the library reads and that it would write again', async () => {
  const attempt = (read: () => TuplePart[]): TuplePart[] | undefined => {
    try {
      return read()
    } catch {
      return undefined
    }
  }
  const piece = fc.oneof(
    tuple.map(encodeTuple),
    fc.constantFrom(0, 1, 2, 0x21, 0x26, 0x61, 0x80, 0xc3, 0xff).map((byte) => Buffer.of(byte)),
  )
  await fc.assert(
    fc.property(fc.array(piece, { maxLength: 6 }), fc.nat(2), (pieces, cut) => {
      const bytes = Buffer.concat(pieces).subarray(cut)
      const parts = attempt(() => unpack(bytes) as TuplePart[])
      const isCanonical =
        parts !== undefined && attempt(() => (encodeTuple(parts).equals(bytes) ? parts : []))?.length === parts.length
      expect(attempt(() => decodeTuple(bytes))).toStrictEqual(isCanonical ? parts : undefined)
    }),
    { numRuns: 1000 },
  )
})
