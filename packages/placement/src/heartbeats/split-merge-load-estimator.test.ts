import { expect, it } from 'vitest'
import { SplitMergeLoadEstimator } from './split-merge-load-estimator.js'

const whole = { start: 'a', end: null }
const left = { start: 'a', end: 'm' }
const right = { start: 'm', end: null }
const load = (perSec: number) => ({
  isLoadKnown: true,
  readsPerSec: perSec,
  writesPerSec: 2 * perSec,
  readBytesPerSec: 4 * perSec,
  writeBytesPerSec: 8 * perSec,
  entriesPerSec: perSec,
})

it.each([
  [left, right],
  [right, left],
])('each half inherits half the load, whichever is reported first', (first, second) => {
  const loads = new SplitMergeLoadEstimator()
  expect(loads.take(first, [{ descriptor: whole, ...load(100) }])).toEqual(load(50))
  expect(loads.take(second, [])).toEqual(load(50))
  expect(loads.take(second, [])).toBeUndefined()
})

it('a merged range inherits the sum', () => {
  const halves = [left, right].map((descriptor) => ({ descriptor, ...load(30) }))
  expect(new SplitMergeLoadEstimator().take(whole, halves)).toEqual(load(60))
})
