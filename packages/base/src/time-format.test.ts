import { expect, it } from 'vitest'
import { httpDate, isoTime, tryParseTime } from './time-format.js'

it('formats a time in UTC and drops fractions of a millisecond', () => {
  const wallMs = Date.UTC(2000, 1, 29, 23, 59, 59, 999) + 0.7
  expect(isoTime(wallMs)).toBe('2000-02-29T23:59:59.999Z')
  expect(httpDate(wallMs)).toBe('Tue, 29 Feb 2000 23:59:59 GMT')
})

it.each([
  ['2026-12-22T03:09:30Z', 0],
  ['2026-12-22T03:09Z', -30_000],
  ['2026-12-22T04:09:30.5+01:00', 500],
  ['2026-12-21T24:00Z', -11_370_000],
  ['2026-12-22 03:09:30.123456+00', 123],
  ['2026-12-22 08:39:30+05:30', 0],
  ['2026-12-21T19:09:30-0800', 0],
  ['2026-12-22 04:09:30 +0100', 0],
  ['2026-12-22T04:09:30,999999999+01:00', 999],
  ['2026-12-22 03:09:30 UTC', 0],
  ['2026-12-22t03:09:30z', 0],
])('reads the time %s', (text, offsetMs) => {
  expect(tryParseTime(text)).toBe(Date.UTC(2026, 11, 22, 3, 9, 30) + offsetMs)
})

it.each([
  '2026-12-22 03:09:30',
  '2026-12-22',
  '2026-12-22 03:09:30 IST',
  '2026-12-22 03:09:30 GMT+1',
  '2026-02-30T03:09Z',
  '2026-13-01T03:09Z',
  '2026-12-22T25:09Z',
  '2026-12-22T03:09+25',
  '2026-12-22T03:09+01:60',
  '1969-12-22T03:09Z',
])('does not guess at the time %s', (text) => {
  expect(tryParseTime(text)).toBeUndefined()
})
