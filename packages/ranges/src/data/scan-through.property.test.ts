import type { Key } from '@cordillera/base'
import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { spanContains } from '../descriptors/descriptor.js'
import type { ScanBounds, ScanEntry } from './scan.js'
import { type ScanOverrides, scanThrough } from './scan-through.js'

const key = fc.constantFrom(...'abcdefgh')
const value = fc.nat(3).map((length) => new Uint8Array(length))

/** Scans a map with the same limits as the state store. */
async function page(stored: ReadonlyMap<Key, ScanEntry>, asked: ScanBounds) {
  const keys = [...stored.keys()].filter((one) => spanContains(asked, one)).sort()
  if (asked.reverse) keys.reverse()
  const entries: ScanEntry[] = []
  let bytes = 0
  for (const one of keys) {
    const entry = stored.get(one)!
    bytes += one.length + (asked.values ? entry.value.length : 0)
    if (entries.length === asked.limit || (bytes > asked.bytesMax && entries.length > 0)) return { entries, more: true }
    entries.push(asked.values ? entry : { ...entry, value: new Uint8Array(0) })
  }
  return { entries, more: false }
}

it('scanThrough matches a scan of a map with the changes applied', async () => {
  await fc.assert(
    fc.property(
      fc.uniqueArray(fc.tuple(key, value), { selector: ([one]) => one }),
      fc.uniqueArray(fc.tuple(key, fc.option(value)), { selector: ([one]) => one }),
      fc.record({
        ...{ start: key, end: fc.option(key), reverse: fc.boolean(), values: fc.boolean() },
        ...{ limit: fc.integer({ min: 1, max: 9 }), bytesMax: fc.integer({ min: 1, max: 20 }) },
      }),
      async (stored, instead, asked) => {
        const below = new Map(stored.map(([one, bytes]) => [one, { key: one, version: 1, value: bytes }]))
        const seen: ScanOverrides = new Map(
          instead.map(([one, v]) => [one, v === null ? undefined : { version: 2, value: v }]),
        )
        const whole = new Map<Key, ScanEntry>(below)
        for (const [one, found] of seen) {
          if (found === undefined) whole.delete(one)
          else whole.set(one, { key: one, ...found })
        }
        expect(await scanThrough((part: ScanBounds) => page(below, part), asked, seen)).toEqual(
          await page(whole, asked),
        )
      },
    ),
    { numRuns: 2_000 },
  )
})
