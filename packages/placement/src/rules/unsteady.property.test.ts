import { SeededRandom } from '@cordillera/base'
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { ProjectedCluster } from './projected-cluster.js'
import { RebalanceForecast } from './rebalance-forecast.js'
import { LOAD_PATTERNS, type LoadPattern, RandomClusterModel } from './testing/random-cluster-model.js'

const numRuns = Number(process.env.CORDILLERA_RUNS ?? 120)
const seeds = fc.noShrink(fc.integer())
const patterns = fc.constantFrom(...LOAD_PATTERNS)
/** Seeds and load patterns that once failed. */
const EXAMPLES: [number, LoadPattern][] = [
  // Once the bottleneck had ended, transfers for leader counts filled the link again.
  [2113835670, 'steady'],
  // The end of a CPU bottleneck distorted the averaged loads, and the moves that followed brought
  // it back.
  [100364592, 'steady'],
  // A very slow disk split ranges whose halves were light enough to merge without a proof.
  [1376738932, 'steady'],
]

test('every forecast completes, whatever the mix of each range', async () => {
  await fc.assert(
    fc.property(seeds, (seed) => {
      const cluster = new RandomClusterModel(seed)
      cluster.model.addBottleneck(cluster.resource)
      cluster.run(1)
      const forecast = new RebalanceForecast(cluster.model.state())
      for (const _ of forecast.run());
      expect(forecast.isComplete).toBe(true)
    }),
    // In the example, rounding decided whether the leaders were crowded, and each move changed that.
    { numRuns: 5 * numRuns, examples: [[-1131447611]] },
  )
})

test('leaders end in the preferred zone, and no move ever takes one to a worse zone', async () => {
  await fc.assert(
    fc.property(seeds, patterns, (seed, pattern) => {
      const cluster = new RandomClusterModel(seed)
      const { model } = cluster
      fc.pre(new ProjectedCluster(model.state()).areLeadersConfined)
      const ranks = () =>
        new Map(new ProjectedCluster(model.state()).ranges.map((one) => [one.rangeId, one.leader!.rank]))
      let before = ranks()
      for (let second = 0; second < 420; second++) {
        cluster.run(1, pattern)
        const after = ranks()
        for (const [rangeId, rank] of before) expect(after.get(rangeId) ?? rank).toBeLessThanOrEqual(rank)
        before = after
      }
      expect(new Set(before.values())).toEqual(new Set([new ProjectedCluster(model.state()).firstRank]))
    }),
    { numRuns: Math.ceil(numRuns / 20) },
  )
})

test('a move for load names a giver that carries more than the receiver', async () => {
  await fc.assert(
    fc.property(seeds, (seed) => {
      for (const { code, kind, detail } of new RandomClusterModel(seed).run(60)) {
        if (code !== 'load' || kind === 'split') continue
        const [, giver, receiver] = /take (\d+) % of the mean .* take (\d+) %/.exec(detail)!
        expect(Number(giver), detail).toBeGreaterThan(Number(receiver))
      }
    }),
    { numRuns: Math.ceil(numRuns / 2) },
  )
})

test('ranges and operators stay bounded under any load pattern, and the rules converge after it', {
  tags: 'nightly',
}, async () => {
  await fc.assert(
    fc.property(seeds, patterns, (seed, pattern) => {
      const cluster = new RandomClusterModel(seed)
      expect(endure(cluster, seed, pattern).costly).toBeLessThanOrEqual(COSTLY_PER_NODE_HOUR_MAX[pattern])
      cluster.model.observed = (load) => load
      // A bottleneck outlasts its cause by five minutes, and merges begin only then.
      for (let periods = 0; cluster.run(660).length > 0; periods++) expect(periods).toBeLessThan(6)
    }),
    { numRuns: EXAMPLES.length + Math.ceil(numRuns / 20), examples: EXAMPLES },
  )
})

// The bounds above must hold for any seed. These are within 60 % of the figures of clusters that
// are known to be busy, so they also catch a smaller rise.
test.each<[LoadPattern, number, number]>([
  ['steady', 8, 0],
  ['hiccups', 9, 0],
  ['waves', 38, 90],
  ['throttled', 27, 90],
  ['drifting-spot', 22, 270],
  ['jumping-spot', 3, 420],
  ['jumping-spot', 27, 160],
])('with %s, cluster %i starts at most %i operators per node and hour', (pattern, seed, operatorsMax) => {
  expect(endure(new RandomClusterModel(seed), seed, pattern).all).toBeLessThanOrEqual(operatorsMax)
})

/**
 * Runs 20 minutes of a load pattern with noisy loads, and checks the number of ranges. Returns the
 * operators per node and hour in the second half, because the first one balances the random start.
 * All but transfers are costly: they copy data, or freeze or split a range.
 */
function endure(cluster: RandomClusterModel, seed: number, pattern: LoadPattern): { all: number; costly: number } {
  const { model, initialRanges } = cluster
  const noise = new SeededRandom(seed)
  model.observed = (load) => load * (0.85 + noise.below(301) / 1_000)
  const minutes = Array.from({ length: 20 }, () => {
    const decisions = cluster.run(60, pattern)
    expect(model.ranges.length - initialRanges).toBeLessThanOrEqual(RANGES_PER_NODE_MAX * model.nodes.length)
    return decisions
  })
  const late = minutes.slice(10).flat()
  const perNodeHour = (count: number): number => (6 * count) / model.nodes.length
  const costly = late.filter(({ operator }) => operator.kind !== 'transfer-leader')
  return { all: perNodeHour(late.length), costly: perNodeHour(costly.length) }
}

/**
 * A moving hot spot is the one load under which placement never converges. See decision 0017.
 */
const COSTLY_PER_NODE_HOUR_MAX: Record<LoadPattern, number> = {
  steady: 120,
  hiccups: 120,
  waves: 300,
  throttled: 300,
  'drifting-spot': 1_800,
  'jumping-spot': 1_800,
}

/**
 * A steady load needs up to six. A hot spot leaves its parts behind for six minutes, and in 314
 * random clusters the most in 20 minutes was 34.
 */
const RANGES_PER_NODE_MAX = 50
