import { expect, it } from 'vitest'
import { RangeLoadSmoother } from './range-load-smoother.js'
import { NOW_MS, smallCluster } from './testing/small-cluster.js'

/** Reports two ranges of 1,000 reads a second for two minutes, and then the given rates once. */
function afterCalm(...rates: number[]): number[] {
  const smoother = new RangeLoadSmoother()
  const report = (second: number, reported: number[]) => {
    const state = smallCluster({ nodes: [''], ranges: reported.map((readsPerSec) => ({ on: [1], readsPerSec })) })
    return smoother
      .smooth({ ...state, nowMs: NOW_MS + 1_000 * second })
      .map(({ readsPerSec }) => Math.round(readsPerSec))
  }
  for (let second = 0; second < 120; second++) report(second, [1_000, 1_000])
  return report(120, rates)
}

it('damps noise', () => {
  expect(afterCalm(1_300, 700)).toEqual([1_005, 995])
})

it('follows at once when all ranges speed up', () => {
  expect(afterCalm(1_500, 1_500)).toEqual([1_500, 1_500])
})

it('follows at once when a fraction falls to less than half', () => {
  expect(afterCalm(200, 1_800)[0]).toBe(200)
})

it('leaves a steady load as it is while bottlenecks begin and end', () => {
  const smoother = new RangeLoadSmoother()
  // Writes take more CPU time than reads, so a CPU bottleneck gives the ranges other fractions.
  const rates = [{ readsPerSec: 1_000 }, { readsPerSec: 1_000, writesPerSec: 200 }]
  const state = smallCluster({ nodes: [''], ranges: rates.map((rate) => ({ on: [1], ...rate })) })
  for (let second = 0; second < 300; second++) {
    const bottlenecks = second >= 100 && second < 200 ? (['cpu'] as const) : []
    const nodes = state.nodes.map((node) => ({ ...node, bottlenecks }))
    const smoothed = smoother.smooth({ ...state, nodes, nowMs: NOW_MS + 1_000 * second })
    expect(smoothed.map(({ readsPerSec }) => Math.round(readsPerSec))).toEqual([1_000, 1_000])
  }
})
