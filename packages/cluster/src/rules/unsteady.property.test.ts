import { SeededRandom } from '@cordillera/base'
import fc from 'fast-check'
import { expect, test } from 'vitest'
import { Forecast } from './forecast.js'
import { Projection } from './projection.js'
import { RandomCluster, WEATHERS, type Weather } from './testing/random-cluster.js'

const numRuns = Number(process.env.CORDILLERA_RUNS ?? 120)
const seeds = fc.noShrink(fc.integer())
const weathers = fc.constantFrom(...WEATHERS)
/** Seeds and weathers that once failed. */
const EXAMPLES: [number, Weather][] = [
  // Once the limit had ended, transfers for leader counts filled the link again.
  [2113835670, 'steady'],
]

test('every forecast completes, whatever the mix of each range', () => {
  fc.assert(
    fc.property(seeds, (seed) => {
      const cluster = new RandomCluster(seed)
      cluster.model.limit(cluster.resource)
      cluster.run(1)
      const forecast = new Forecast(cluster.model.picture())
      for (const _ of forecast.run());
      expect(forecast.isComplete).toBe(true)
    }),
    { numRuns: 5 * numRuns },
  )
})

test('leaders end in the preferred zone, and no move ever takes one to a worse zone', () => {
  fc.assert(
    fc.property(seeds, weathers, (seed, weather) => {
      const cluster = new RandomCluster(seed)
      const { model } = cluster
      fc.pre(new Projection(model.picture()).areLeadersConfined)
      const ranks = () => new Map(new Projection(model.picture()).ranges.map((one) => [one.rangeId, one.leader!.rank]))
      let before = ranks()
      for (let second = 0; second < 420; second++) {
        cluster.run(1, weather)
        const after = ranks()
        for (const [rangeId, rank] of before) expect(after.get(rangeId) ?? rank).toBeLessThanOrEqual(rank)
        before = after
      }
      expect(new Set(before.values())).toEqual(new Set([new Projection(model.picture()).firstRank]))
    }),
    { numRuns: Math.ceil(numRuns / 20) },
  )
})

test('a move for load names a giver that carries more than the taker', () => {
  fc.assert(
    fc.property(seeds, (seed) => {
      for (const { code, kind, detail } of new RandomCluster(seed).run(60)) {
        if (code !== 'load' || kind === 'split') continue
        const [, giver, taker] = /take (\d+) % of the mean .* take (\d+) %/.exec(detail)!
        expect(Number(giver), detail).toBeGreaterThan(Number(taker))
      }
    }),
    { numRuns: Math.ceil(numRuns / 2) },
  )
})

test('the number of ranges stays bounded in any weather, and the rules come to rest after it', () => {
  fc.assert(
    fc.property(seeds, weathers, (seed, weather) => {
      const cluster = new RandomCluster(seed)
      const { model, initialRanges } = cluster
      const noise = new SeededRandom(seed)
      model.observed = (load) => load * (0.85 + noise.below(301) / 1_000)
      for (let minute = 0; minute < 20; minute++) {
        cluster.run(60, weather)
        expect(model.ranges.length - initialRanges).toBeLessThanOrEqual(RANGES_PER_NODE_MAX * model.nodes.length)
      }
      model.observed = (load) => load
      // A limit outlasts its cause by five minutes, and merges begin only then.
      for (let periods = 0; cluster.run(660).length > 0; periods++) expect(periods).toBeLessThan(6)
    }),
    { numRuns: EXAMPLES.length + Math.ceil(numRuns / 20), examples: EXAMPLES },
  )
})

/**
 * A steady load needs up to six. A hot spot leaves its parts behind for six minutes, and in 314
 * random clusters the most in 20 minutes was 34.
 */
const RANGES_PER_NODE_MAX = 50
