import { expect, test } from 'vitest'
import { hottestFraction, keyAt, keyChooser } from './key-choice.js'

const DRAWS = 10_000
const keyCount = 100
const loaded = Array.from({ length: keyCount }, (_, i) => keyAt(i, keyCount))

/** Returns the keys and their fractions, most popular first. The draws sweep evenly from 0 to 1. */
function fractionsOf(keys) {
  let draw = 0
  const nextKey = keyChooser({ keys, keyCount }, () => (draw++ + 0.5) / DRAWS)
  const fractions = new Map()
  while (draw < DRAWS) {
    const key = nextKey()
    fractions.set(key, (fractions.get(key) ?? 0) + 1 / DRAWS)
  }
  return [...fractions].sort(([, a], [, b]) => b - a)
}

test.each(['uniform', 'zipf'])('%s keys are the loaded ones, and the hottest has the stated fraction', (keys) => {
  const fractions = fractionsOf(keys)
  expect(fractions.map(([key]) => key).sort()).toEqual(loaded)
  expect(fractions[0][1]).toBeCloseTo(hottestFraction({ keys, keyCount }), 3)
})

test('the second Zipf key gets half the requests of the first, and is not its neighbour', () => {
  const [[first, firstFraction], [second, secondFraction]] = fractionsOf('zipf')
  expect(secondFraction / firstFraction).toBeCloseTo(0.5, 1)
  expect(Math.abs(loaded.indexOf(first) - loaded.indexOf(second))).toBeGreaterThan(1)
})

test('new keys do not repeat', () => {
  expect(fractionsOf('new')).toHaveLength(DRAWS)
})
