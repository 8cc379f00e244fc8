import { expect, it } from 'vitest'
import { estimateSize, type TableSizes } from './table-sizes.js'

const compressed: TableSizes = { first: 'c', parts: [['d', 10, 200]] }
const wide: TableSizes = { first: 'a', parts: [['z', 1_000, 1_000]] }
const span = { start: 'b', end: 'e' }

it('a table that crosses the span does not dilute the ratio of those inside it', () => {
  expect(estimateSize([wide, compressed], span, 15)).toEqual({ bytes: 205, isReliable: true })
})

it('follows the size on disk while the known tables are out of date', () => {
  expect([0, 5, 20].map((bytes) => estimateSize([compressed], span, bytes).bytes)).toEqual([0, 100, 400])
  expect(estimateSize([compressed], span, 21).isReliable).toBe(false)
  expect(estimateSize([], span, 7)).toEqual({ bytes: 7, isReliable: false })
})
