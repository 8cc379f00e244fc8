import { expect, test } from 'vitest'
import { matches, pageOf } from './activity.js'

test('a filter is plain text, and finds whole numbers', () => {
  const filters = ['', 'SPLIT ', 'range 20', '(hot', 'range 2', '.*']
  expect(filters.filter((filter) => !matches('Split range 20 (hot)', filter))).toEqual(['range 2', '.*'])
})

test('any address leads to a page that exists', () => {
  const all = [...Array(41).keys()]
  expect([null, 'x', '-1', '2.5', '9'].map((wanted) => pageOf(all, wanted).rows[0])).toEqual([0, 0, 0, 20, 40])
})
