import { Buffer } from 'node:buffer'
import { createHash } from 'node:crypto'
import { BackgroundTimeBudget } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import * as fc from 'fast-check'
import { describe, expect, it, vi } from 'vitest'
import { dataKey } from './engine/engine-keys.js'
import { MemoryEngine } from './engine/memory-engine.js'
import { estimateMiddleKey, scanForMiddleKey } from './middle-key.js'

const sizes = fc.array(fc.oneof(fc.nat(20), fc.nat(2_000)), { maxLength: 1_500, size: 'max' })

/** The middle of the keys `0000`, `0001`, … with values of these sizes. */
async function middleOf(lengths: readonly number[]): Promise<number | undefined> {
  const clock = new ManualClock()
  const engine = new MemoryEngine({ clock })
  const batch = engine.batch()
  for (const [i, length] of lengths.entries()) batch.put(dataKey(keyAt(i)), Buffer.alloc(length))
  batch.put(dataKey('z'), Buffer.alloc(1 << 20))
  await clock.run(batch.write())
  const found = await clock.run(scanForMiddleKey(engine, new BackgroundTimeBudget(clock), { start: '', end: 'z' }))
  expect(engine.openSnapshots).toBe(0)
  return found === undefined ? undefined : Number(found.padEnd(4, '0'))
}

function keyAt(i: number): string {
  return String(i).padStart(4, '0')
}

describe('the middle of a span', () => {
  it('has about half of the bytes before it, and is never the first key', async () => {
    await fc.assert(
      fc.property(sizes, async (lengths) => {
        const middle = await middleOf(lengths)
        if (lengths.length < 2) {
          expect(middle).toBeUndefined()
          return
        }
        expect(middle).toBeGreaterThan(0)
        const weights = lengths.map((length) => length + 5)
        const sum = (to: number): number => weights.slice(0, to).reduce((all, one) => all + one, 0)
        const total = sum(lengths.length)
        // Allow for the gap between two samples, plus the tolerance.
        expect(Math.abs(sum(middle!) - total / 2)).toBeLessThanOrEqual(
          2 * Math.max(...weights) + total / 64 + total / 32,
        )
      }),
      { numRuns: 60 },
    )
  })
})

it('estimates the middle of any keys from a few rows', async () => {
  const prefix = fc.constantFrom('', 'a', '\xff\x00', 'p'.repeat(300))
  const key = fc.tuple(prefix, fc.uint8Array({ maxLength: 3 })).map(([a, b]) => a + String.fromCharCode(...b))
  const rows = fc.uniqueArray(fc.tuple(key, fc.nat(2_000)), { selector: ([key]) => key, maxLength: 400, size: 'max' })
  const property = fc.property(rows, async (rows) => {
    const clock = new ManualClock()
    const engine = new MemoryEngine({ clock })
    const batch = engine.batch()
    for (const [key, length] of rows) batch.put(dataKey(key), Buffer.alloc(length))
    await clock.run(batch.write())
    const seeks = vi.spyOn(engine, 'snapshot')
    const middle = await clock.run(estimateMiddleKey(engine, { start: '', end: null }))
    expect(seeks.mock.calls.length).toBeLessThan(32)
    expect(engine.openSnapshots).toBe(0)
    expect(middle === undefined).toBe(rows.length < 2)
    if (middle === undefined) return
    const keys = rows.map(([key]) => key).sort()
    expect(keys.findIndex((key) => key >= middle)).toBeGreaterThan(0)
    const total = await engine.approximateBytes({ start: 'd', end: 'e' })
    const before = await engine.approximateBytes({ start: 'd', end: dataKey(middle) })
    // Allow for one row plus the tolerance.
    expect(Math.abs(before - total / 2)).toBeLessThanOrEqual(2_304 + total / 32)
  })
  await fc.assert(property, { numRuns: 60 })
})

const secretOf = (i: number) => createHash('md5').update(`${i}`).digest('hex')

it.each([
  ['secrets', (i: number) => `k\0api/${secretOf(i)}`, /^k\0api\/.{1,3}$/],
  ['secrets with fields', (i: number) => `k\0api/${secretOf(Math.floor(i / 7))}/${i}`, /^k\0api\/.{1,3}$/],
  ['ascending keys', (i: number) => `k\0event/${keyAt(i)}`, /^k\0event\/\d{1,3}$/],
  ['a hashed keyspace', (i: number) => `k\x01${(i % 16).toString(16)}${secretOf(i)}`, /^k.[78]$/],
])('the middle of %s is no whole key', async (_, keyOf, expected) => {
  const clock = new ManualClock()
  const engine = new MemoryEngine({ clock })
  const batch = engine.batch()
  for (let i = 0; i < 1_234; i++) batch.put(dataKey(keyOf(i)), Buffer.alloc(100))
  await clock.run(batch.write())
  const span = { start: '', end: null }
  expect(await clock.run(estimateMiddleKey(engine, span))).toMatch(expected)
  expect(await clock.run(scanForMiddleKey(engine, new BackgroundTimeBudget(clock), span))).toMatch(expected)
})
