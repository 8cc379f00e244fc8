import { expect, test } from 'vitest'
import { BARE_AMOUNT, type CounterReading, checkCounters } from './counter-checker.js'

const events = [1_000, 1_500, 3_000].map((version, i) => ({
  key: `event ${i}`,
  version,
  amounts: new Map([
    ['total', 2 ** i],
    ['window', 2 ** i],
  ]),
}))
const total = (at: number, value?: number, expiresAt?: number) => ({ key: 'total', at, value, expiresAt })
const window = (at: number, value?: number, expiresAt?: number) => ({ key: 'window', at, value, expiresAt })
const check = (readings: CounterReading[]) =>
  checkCounters(events, readings, (key) => (key === 'window' ? 1 : undefined))

test('accepts the sums of the events, with bare additions and expiries', () => {
  expect(check([total(3_000, BARE_AMOUNT + 7), total(999), total(1_000, 1), total(2_999, 3)])).toBeUndefined()
  expect(check([window(1_999, 3, 2_000), window(2_000), window(3_000, 4, 4_000)])).toBeUndefined()
})

test.for<[string, CounterReading[], RegExp]>([
  ['an addition that ran twice', [total(1_500, 5)], /is 5, but its events add up to 3/],
  ['an addition before its event', [total(1_499, 3)], /add up to 1/],
  ['an event without its addition', [total(1_000)], /is undefined/],
  ['a lost bare addition', [total(1_000, BARE_AMOUNT + 1), total(1_500, 3)], /fell/],
  ['an expiry that nobody asked for', [total(1_000, 1, 2_000)], /expires at 2000/],
  ['a lost expiry', [window(1_500, 3)], /expires at undefined/],
  ['a renewed expiry', [window(1_500, 3, 2_500)], /add up to 2/],
  ['a sum that includes an expired value', [window(3_000, 7, 4_000)], /add up to 4/],
  ['a counter that starts again too early', [window(1_000, 1, 2_000), window(1_500, 2, 2_500)], /instead of 2000/],
  ['a counter that vanishes too early', [window(1_000, 1, 2_000), window(1_999)], /instead of 2000/],
])('finds %s', ([, readings, message]) => {
  expect(check(readings)).toMatch(message)
})
