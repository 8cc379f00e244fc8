import { expect, it } from 'vitest'
import { InvariantViolation } from '../assert.js'
import { assertShorter } from './assert-shorter.js'

it('accepts only a first duration that is shorter than the second', () => {
  expect(() => assertShorter(1, 2)).not.toThrow()
  for (const first of [2, 3, Number.NaN]) expect(() => assertShorter(first, 2)).toThrow(InvariantViolation)
})
