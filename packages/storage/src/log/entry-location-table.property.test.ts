import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { EntryLocationTable } from './entry-location-table.js'
import { newSegment, SegmentTable } from './segment-table.js'

it('a rewritten run replaces only the indexes that it covers, and segments count their runs', async () => {
  const span = fc.record({ from: fc.integer({ min: 1, max: 20 }), count: fc.integer({ min: 1, max: 10 }) })
  await fc.assert(
    fc.property(fc.array(span), (spans) => {
      const [table, segments] = [new EntryLocationTable(), new SegmentTable()]
      const segment = newSegment(1, 0, undefined as never, 0)
      segments.push(segment)
      const terms = new Array<number | undefined>(32).fill(undefined)
      for (const [term, { from, count }] of spans.entries()) {
        const run = { from, count, term, sequence: 1, offset: 0, byteLength: 1, crcBefore: 0, crcAfter: 0 }
        table.replace(run, 0, segments)
        terms.fill(term, from, from + count)
        expect(terms.map((_, index) => table.termAt(index))).toEqual(terms)
        expect(segment.references).toBe(table.count)
      }
    }),
  )
})
