import { setImmediate as nextTurn } from 'node:timers/promises'
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { ReadAheadIterator } from './read-ahead.js'

const KEYS = Array.from({ length: 1_500 }, (_, i) => `${i}`)

test('returns each row once for any chunk sizes, and never overlaps two calls', async () => {
  const chunkSizes = fc.array(fc.integer({ min: 1, max: 400 }), { maxLength: 20, size: 'max' })
  const property = fc.property(chunkSizes, async (counts) => {
    const [unread, expected] = [[...KEYS], [...KEYS]]
    let calls = 0
    const iterator = new ReadAheadIterator({
      next: async (count) => {
        expect(calls++).toBe(0)
        await nextTurn()
        calls--
        return unread.splice(0, count).map((key) => [key, new Uint8Array()])
      },
      close: async () => expect(calls).toBe(0),
    })
    for (const count of counts) {
      const rows = await iterator.next(count)
      expect(rows.length).toBeLessThanOrEqual(count)
      expect(rows.map(([key]) => key)).toEqual(expected.splice(0, Math.max(1, rows.length)))
    }
    await iterator.close()
  })
  await fc.assert(property)
})
