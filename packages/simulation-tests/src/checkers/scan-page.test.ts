import { Buffer } from 'node:buffer'
import { expect, test } from 'vitest'
import { checkPage, isCovered } from './scan-page.js'

const plan = { start: 'b', end: 'y', reverse: false, limit: 3, bytesMax: 1_000, at: 0 }
const page = (keys: string, more = false, at = 5) => ({
  at,
  more,
  entries: [...keys].map((key) => ({ key, value: Buffer.alloc(0) })),
})

test.each([
  [plan, page('')],
  [plan, page('bcx')],
  [plan, page('bcd', true)],
  [{ ...plan, reverse: true }, page('xcb')],
  [{ ...plan, bytesMax: 2 }, page('bc', true)],
  [{ ...plan, at: 5 }, page('b')],
  [{ ...plan, end: null }, page('z')],
])('accepts valid page %#', (asked, answer) => {
  expect(checkPage(asked, answer)).toBeUndefined()
})

test.each([
  [plan, page('ab'), /a, which is outside its span/],
  [plan, page('xy'), /y, which is outside its span/],
  [plan, page('cb'), /b after c/],
  [plan, page('bb'), /b after b/],
  [{ ...plan, reverse: true }, page('bc'), /c after b/],
  [plan, page('bcde'), /4 entries, but the limit is 3/],
  [plan, page('', true), /not full/],
  [plan, page('bc', true), /not full/],
  [{ ...plan, at: 4 }, page('b'), /requested snapshot/],
  [plan, page('b', false, 0), /no snapshot/],
])('rejects invalid page %#: %s %s', (asked, answer, detail) => {
  expect(checkPage(asked, answer)).toMatch(detail)
})

test('a partial page does not cover keys after its last entry', () => {
  expect(['a', 'c', 'd'].map((key) => isCovered(plan, page('bc', true), key))).toEqual([true, true, false])
  expect(['a', 'c', 'd'].map((key) => isCovered({ reverse: true }, page('dc', true), key))).toEqual([false, true, true])
  expect(isCovered(plan, page('bc'), 'd')).toBe(true)
  expect(isCovered(plan, page('', true), 'd')).toBe(false)
})
