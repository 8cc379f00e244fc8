import { expect, test } from 'vitest'
import { limitPerSec } from './limit.ts'

/** With this size, a link of 8 Mbit/s carries 100 values a second. */
const valueBytes = (10_000 * 1_448) / 1_514
const linksMbit = Array.from({ length: 9 }, () => 8)
const puts = { operation: 'put', valueBytes, mtu: 1_500, linksMbit } as const
const gets = { ...puts, operation: 'get' } as const

test('each put takes three links, and each get one', () => {
  expect(limitPerSec(puts, 3)).toBeCloseTo(100)
  expect(limitPerSec(puts, 9)).toBeCloseTo(300)
  expect(limitPerSec(gets, 6)).toBeCloseTo(600)
})
