import { ByteReader, ByteWriter } from '@cordillera/base'
import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { spanContains } from '../descriptors/descriptor.js'
import { keyspaceSpan } from './keyspace.js'
import { HELD_BOUNDS_MAX, SafePoint } from './safe-point.js'

const LETTERS = ['', ...'abcdefg\xff']
const SHORT_KEYS = [...new Set(LETTERS.flatMap((first) => LETTERS.map((second) => first + second)))].sort()
const KEYS = [
  ...SHORT_KEYS,
  ...['c', '\xff'].flatMap((letter) => ['', 'a', 'b'].map((end) => letter.repeat(200) + end)),
]
const BASE = 100

function holdsOn(keys: readonly string[], maxLength: number) {
  const key = fc.constantFrom(...keys)
  return fc.array(fc.record({ start: key, end: fc.option(key), at: fc.nat(BASE) }), { maxLength, size: 'max' })
}

type Hold = { start: string; end: string | null; at: number }
const build = (holds: Hold[], base = BASE) => holds.reduce((all, one) => all.holding(one.at, [one]), SafePoint.of(base))
const naive = (holds: Hold[], key: string) =>
  Math.min(BASE, ...holds.filter((one) => spanContains(one, key)).map(({ at }) => at))
const narrowHolds = fc.array(
  fc.record({ start: fc.constantFrom(...KEYS), at: fc.nat(BASE) }).map((one) => ({ end: `${one.start}\0`, ...one })),
  { maxLength: 30, size: 'max' },
)

it('is exact for a few spans', async () => {
  const property = fc.property(holdsOn(SHORT_KEYS, HELD_BOUNDS_MAX / 2), holdsOn(SHORT_KEYS, 1), (holds, spans) => {
    const held = build(holds)
    expect(KEYS.map((key) => held.at(key))).toEqual(KEYS.map((key) => naive(holds, key)))
    for (const span of spans) {
      const versions = SHORT_KEYS.filter((key) => spanContains(span, key)).map((key) => naive(holds, key))
      expect([held.lowestIn(span), held.highestIn(span)]).toEqual([Math.min(...versions), Math.max(0, ...versions)])
    }
  })
  await fc.assert(property)
})

it('covers every hold with a bounded number of steps, and survives encoding', async () => {
  const property = fc.property(fc.oneof(holdsOn(KEYS, 30), narrowHolds), (holds) => {
    const held = build(holds)
    expect(KEYS.filter((key) => held.at(key) > naive(holds, key))).toEqual([])
    expect(SafePoint.read(new ByteReader(held.write(new ByteWriter()).take()), HELD_BOUNDS_MAX)).toEqual(held)
  })
  await fc.assert(property)
})

it('takes many holds at once, and is exact for a few', async () => {
  const property = fc.property(fc.oneof(holdsOn(SHORT_KEYS, 8), holdsOn(KEYS, 30), narrowHolds), (holds) => {
    const held = SafePoint.heldBy(holds.map((one) => ({ at: one.at, spans: [one] }))).min(SafePoint.of(BASE))
    expect(KEYS.filter((key) => held.at(key) > naive(holds, key))).toEqual([])
    expect(SafePoint.read(new ByteReader(held.write(new ByteWriter()).take()), HELD_BOUNDS_MAX)).toEqual(held)
    if (holds.length <= 8 && holds.every(({ start, end }) => start.length < 4 && (end ?? '').length < 4))
      expect(KEYS.map((key) => held.at(key))).toEqual(KEYS.map((key) => naive(holds, key)))
  })
  await fc.assert(property)
})

it('keeps hundreds of holds out of the keyspace between theirs', () => {
  const holds = ['carts', 'users'].flatMap((name) =>
    Array.from({ length: 300 }, (_, i) => {
      const start = `${keyspaceSpan(name).start}${(i * 7_919) % 1_000}:`
      return { at: 1 + i, spans: [{ start, end: `${start}~` }] }
    }),
  )
  expect(SafePoint.heldBy(holds).lowestIn(keyspaceSpan('logs'))).toBe(SafePoint.UNHELD.lowest)
})

it('never goes back, never passes a hold, and keeps a bounded number of steps', async () => {
  const property = fc.property(fc.array(narrowHolds, { maxLength: 8 }), (rounds) => {
    let current = SafePoint.ZERO
    for (const [round, holds] of rounds.entries()) {
      const allowed = build(holds, 20 * round)
      const [next, exact] = [current.advancedTo(allowed), current.max(allowed)]
      expect(KEYS.filter((key) => exact.at(key) !== Math.max(current.at(key), allowed.at(key)))).toEqual([])
      expect(KEYS.filter((key) => next.at(key) < current.at(key) || next.at(key) > exact.at(key))).toEqual([])
      expect(next.max(current)).toBe(next)
      current = next
    }
    expect(current.advancedTo(SafePoint.of(1_000))).toEqual(SafePoint.of(1_000))
  })
  await fc.assert(property)
})

it('advances in other keyspaces, however many spans of two keyspaces are held', () => {
  let current = SafePoint.ZERO
  for (let round = 1; round <= 50; round++) {
    let allowed = SafePoint.of(1_000 * round)
    for (const name of ['carts', 'users']) {
      allowed = allowed.holding(1, [keyspaceSpan(name)].slice(0, Number(round > 25)))
      for (let i = 0; i < 40; i++) {
        const start = `${keyspaceSpan(name).start}${(i * 7_919 * round) % 1_000}`
        allowed = allowed.holding(1_000 * round - 500 - i, [{ start, end: `${start}~` }])
      }
    }
    current = current.advancedTo(allowed)
    expect(current.bounds.length).toBeLessThanOrEqual(2 * HELD_BOUNDS_MAX)
    expect(current.lowestIn(keyspaceSpan('logs'))).toBeGreaterThan(1_000 * (round - 1))
  }
})

it('passes no hold when it runs out of steps', () => {
  let current = SafePoint.ZERO
  // Each round leaves one more key behind, at its own version.
  for (const [i, key] of SHORT_KEYS.entries()) {
    const before = current.at(key)
    current = current.advancedTo(SafePoint.of(i + 1).holding(0, [{ start: '', end: `${key}\0` }]))
    expect(current.at(key)).toBe(before)
  }
  expect(current.bounds).toHaveLength(2 * HELD_BOUNDS_MAX)
})
