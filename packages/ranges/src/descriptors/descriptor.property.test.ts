import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { areInOrder, firstEndingAfter, type Span, spansOverlap } from './descriptor.js'

const letters = 'abcdefghij'
const key = fc.constantFrom('', ...letters)

/** Every other span between sorted keys; the last one may be open. */
const spans = fc.tuple(fc.uniqueArray(key), fc.boolean()).map(([keys, isOpen]) => {
  const bounds = keys.sort()
  const all = bounds.flatMap((start, i): Span[] => {
    const end = bounds[i + 1]
    if (i % 2 === 1 || (end === undefined && !isOpen)) return []
    return [{ start, end: end ?? null }]
  })
  return all
})

const span = fc
  .tuple(key, fc.option(key))
  .filter(([start, end]) => end === null || start < end)
  .map(([start, end]): Span => ({ start, end }))

it('the first span that ends after a start overlaps if any span does', async () => {
  await fc.assert(
    fc.property(spans, span, (ordered, one) => {
      expect(areInOrder(ordered)).toBe(true)
      expect(ordered.length < 2 || !areInOrder([...ordered].reverse())).toBe(true)
      const near = firstEndingAfter(ordered, one)
      expect(near !== undefined && spansOverlap(near, one)).toBe(ordered.some((other) => spansOverlap(other, one)))
    }),
  )
})
