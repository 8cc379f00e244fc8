import { expect, it } from 'vitest'
import { httpDate, isoTime } from './time-format.js'

it('formats a time in UTC and drops fractions of a millisecond', () => {
  const wallMs = Date.UTC(2000, 1, 29, 23, 59, 59, 999) + 0.7
  expect(isoTime(wallMs)).toBe('2000-02-29T23:59:59.999Z')
  expect(httpDate(wallMs)).toBe('Tue, 29 Feb 2000 23:59:59 GMT')
})
