import { expect, test } from 'vitest'
import { hottestShare, keyAt, keyChooser } from './key-choice.mjs'

const DRAWS = 10_000
const keyCount = 100
const loaded = Array.from({ length: keyCount }, (_, i) => keyAt(i, keyCount))

/** Returns the keys and their shares, most popular first. The draws sweep evenly from 0 to 1. */
function sharesOf(keys) {
  let draw = 0
  const nextKey = keyChooser({ keys, keyCount }, () => (draw++ + 0.5) / DRAWS)
  const shares = new Map()
  while (draw < DRAWS) {
    const key = nextKey()
    shares.set(key, (shares.get(key) ?? 0) + 1 / DRAWS)
  }
  return [...shares].sort(([, a], [, b]) => b - a)
}

test.each(['uniform', 'zipf'])('%s keys are the loaded ones, and the hottest has the stated share', (keys) => {
  const shares = sharesOf(keys)
  expect(shares.map(([key]) => key).sort()).toEqual(loaded)
  expect(shares[0][1]).toBeCloseTo(hottestShare({ keys, keyCount }), 3)
})

test('the second Zipf key gets half the requests of the first, and is not its neighbour', () => {
  const [[first, firstShare], [second, secondShare]] = sharesOf('zipf')
  expect(secondShare / firstShare).toBeCloseTo(0.5, 1)
  expect(Math.abs(loaded.indexOf(first) - loaded.indexOf(second))).toBeGreaterThan(1)
})

test('new keys do not repeat', () => {
  expect(sharesOf('new')).toHaveLength(DRAWS)
})
