import { expect, test } from 'vitest'
import { limitPerSec } from './limit.js'

/** With this size, a link of 8 Mbit/s carries 100 values a second. */
const valueBytes = (10_000 * 1_448) / 1_514
const linksMbit = Array.from({ length: 9 }, () => 8)
const puts = { operation: 'put', via: 'connect', keys: 'new', valueBytes, mtu: 1_500, linksMbit }
const gets = { ...puts, operation: 'get', keys: 'uniform', keyCount: 1_000 }

test('each put takes three links, and each get one', () => {
  expect(limitPerSec(puts, 3)).toBeCloseTo(100)
  expect(limitPerSec(puts, 9)).toBeCloseTo(300)
  expect(limitPerSec(gets, 6)).toBeCloseTo(600)
})

test('over HTTP, five of six values also cross a gateway', () => {
  expect(limitPerSec({ ...puts, via: 'http' }, 6)).toBeCloseTo(600 / (3 + 5 / 6))
  expect(limitPerSec({ ...gets, via: 'http' }, 6)).toBeCloseTo(600 / (1 + 5 / 6))
})

test('a slower link adds less, and only once its node has joined', () => {
  const slow = { ...gets, linksMbit: [8, 8, 8, 8, 8, 4] }
  expect(limitPerSec(slow, 3)).toBeCloseTo(300)
  expect(limitPerSec(slow, 6)).toBeCloseTo(550)
})

test("a hot key is limited by its leader's link", () => {
  expect(limitPerSec({ ...gets, keyCount: 2 }, 9)).toBeCloseTo(200)
  expect(limitPerSec({ ...puts, keys: 'zipf', keyCount: 1 }, 9)).toBeCloseTo(50)
})
