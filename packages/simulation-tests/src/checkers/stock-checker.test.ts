import { expect, it } from 'vitest'
import { checkStocks } from './stock-checker.js'

const limits = { initial: 5, capacity: 9 }
const there = { from: 'a', to: 'b', amount: 4, version: 10 }
const back = { from: 'b', to: 'a', amount: 4, version: 20 }
const verdict = (after: number, before: number) => ({ from: 'a', to: 'c', amount: 2, key: 'a', after, before })

it('accepts readings and verdicts that fit the order of the transfers', () => {
  const readings = [5, 1, 5].map((value, i) => ({ key: 'a', at: 10 * i, value }))
  expect(checkStocks(limits, [back, there], readings, [verdict(0, 11), verdict(19, 30)])).toBeUndefined()
})

it('finds a stock beyond either bound, and a wrong reading', () => {
  expect(checkStocks(limits, [there, { ...there, to: 'c', version: 11 }], [], [])).toContain('left -3')
  expect(checkStocks(limits, [there, { ...there, from: 'c', version: 11 }], [], [])).toContain('left 13')
  expect(checkStocks(limits, [there], [{ key: 'b', at: 9, value: 9 }], [])).toContain('instead of 5')
})

it.each([verdict(0, 10), verdict(20, 30)])('finds a verdict that held only outside its call', (unearned) => {
  expect(checkStocks(limits, [there, back], [], [unearned])).toContain('no moment')
})
