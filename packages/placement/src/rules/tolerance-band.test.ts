import { describe, expect, it } from 'vitest'
import { ProjectedCluster } from './projected-cluster.js'
import { smallCluster } from './testing/small-cluster.js'
import { costOf, countBand, isOutside, isWorthwhile, loadBand, movableLoad } from './tolerance-band.js'

function loads(...perSec: readonly number[]) {
  const ranges = perSec.map((readsPerSec) => ({ on: [1], readsPerSec }))
  return new ProjectedCluster(smallCluster({ nodes: [''], ranges })).ranges
}

describe('a count band', () => {
  it('includes the tolerance and the integers next to the mean', () => {
    const few = countBand(17 / 3, 0.1)
    expect([4, 5, 6, 7].map((count) => isOutside(few, count))).toEqual([true, false, false, true])
    const many = countBand(100, 0.1)
    expect([89, 90, 110, 111].map((count) => isOutside(many, count))).toEqual([true, false, false, true])
    expect([94, 95, 105, 106].map((count) => costOf(many, count) === 0)).toEqual([false, true, true, false])
  })

  it('accepts 0 and has finite costs when the target is 0', () => {
    expect(isOutside(countBand(0, 0.1), 0)).toBe(false)
    expect(costOf(countBand(0, 0.1), 120)).toBeLessThan(Number.POSITIVE_INFINITY)
  })

  it('gains most from a move between the extremes', () => {
    const band = countBand(100, 0.1)
    const gainOfMove = (from: number, to: number): number =>
      costOf(band, from) + costOf(band, to) - costOf(band, from - 1) - costOf(band, to + 1)
    expect(gainOfMove(130, 70)).toBeGreaterThan(gainOfMove(120, 80))
    expect(gainOfMove(104, 96)).toBe(0)
    expect(gainOfMove(100, 105)).toBeLessThan(0)
  })
})

describe('a load band', () => {
  it('sets hot ranges aside repeatedly as the share shrinks', () => {
    const band = loadBand(loads(10_000, 4_000, 1_000, 1_000, 1_000), [1, 1, 1, 1, 1], 0.1, 100)
    expect([...band.hotRanges].map(({ load }) => load)).toEqual([10_000, 4_000])
    expect(band.target).toBe(1_000)
    expect(movableLoad(band, 10_500, 10_000)).toBe(1_500)
    expect(movableLoad(band, 900, 800)).toBe(900)
  })

  it('does not call a range hot if the largest node can carry it', () => {
    const band = loadBand(loads(2_000, 500, 500), [2, 0.5, 0.5], 0.1, 100)
    expect([band.hotRanges.size, band.target]).toEqual([0, 1_000])
  })

  it('has no hot ranges when load is even or negligible', () => {
    expect(loadBand(loads(500, 500, 500), [1, 1, 1], 0.1, 100).hotRanges.size).toBe(0)
    expect(loadBand(loads(90, 0, 0), [1, 1, 1], 0.1, 100).hotRanges.size).toBe(0)
  })
})

it('a move must gain twice what it loses', () => {
  expect(isWorthwhile(1, -0.4)).toBe(true)
  expect(isWorthwhile(1, -0.6)).toBe(false)
  expect(isWorthwhile(0)).toBe(false)
})
