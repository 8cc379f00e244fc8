import { expect, it } from 'vitest'
import type { ClusterState } from './cluster-state.js'
import { decide } from './decide.js'
import { explainRange } from './explain.js'
import { RebalanceForecast } from './rebalance-forecast.js'
import { decideScatter } from './scatter.js'
import { stopObstacle } from './stop-obstacle.js'
import { type SmallCluster, smallCluster } from './testing/small-cluster.js'

const MIB = 1 << 20
const LARGE = { on: [1], bytes: 5_000 * MIB }

const grown = (more: Partial<SmallCluster> = {}) => smallCluster({ nodes: ['', '', ''], ranges: [LARGE], ...more })
const kindsOf = (state: ClusterState) => decide(state).map(({ operator }) => operator.kind)
const repairOf = (state: ClusterState) => explainRange(state, 2).find(({ kind }) => kind === 'keep-replicas')

it('a large range with one replica splits before it is copied, even during a pause', () => {
  expect(kindsOf(grown())).toEqual(['split'])
  expect(kindsOf(grown({ settings: { pausedForMs: Number.POSITIVE_INFINITY } }))).toEqual(['split'])
})

it('the wait is explained before and during the split', () => {
  const wait = { verdict: 'wait', code: 'split-first' }
  expect(repairOf(grown())).toMatchObject(wait)
  expect(repairOf(grown({ underWay: [{ kind: 'split', rangeId: 2 }] }))).toMatchObject(wait)
  expect(repairOf(grown({ nodes: [''] }))).toMatchObject({ code: 'enough-replicas' })
  expect(stopObstacle(grown(), 1)).toContain('split before they are copied')
})

it('a decommission, balancing and a scatter wait for the split too', () => {
  const settings = { replicas: 1, splitsMax: 1 }
  expect(kindsOf(grown({ settings, states: { 1: 'decommissioning' } }))).toEqual(['split'])
  const state = grown({ settings, ranges: Array(9).fill(LARGE) })
  expect(kindsOf(state)).toEqual(['split'])
  expect(decideScatter(state, { keys: state.ranges.map(({ descriptor }) => descriptor.start) })).toEqual([])
})

it('a range is copied whole if it has no split key, or if rangeSplitBytes allows its size', () => {
  expect(kindsOf({ ...grown(), unsplittable: new Set([2]) })).toEqual(['add-replica'])
  expect(kindsOf(grown({ settings: { rangeSplitBytes: 16_000 * MIB } }))).toEqual(['add-replica'])
})

it('ranges without a split key do not keep a waiting range from splitting', () => {
  const state = grown({ settings: { splitsMax: 1 }, ranges: [{ ...LARGE, on: [1, 2, 3] }, LARGE] })
  expect(decide({ ...state, unsplittable: new Set([2]) })[0]!.operator).toEqual({ kind: 'split', rangeId: 3 })
})

it('a range with a second replica does not wait', () => {
  expect(kindsOf(grown({ ranges: [{ ...LARGE, on: [1, 2] }] }))).toEqual(['add-replica'])
})

it('a range that is a little too large waits only if a node would refuse its snapshot', () => {
  const withFree = (freeBytes: number): ClusterState => {
    const state = grown({ ranges: [{ on: [1], bytes: 100 * MIB }] })
    return { ...state, nodes: state.nodes.map((node) => ({ ...node, disk: { capacityBytes: freeBytes, freeBytes } })) }
  }
  expect(kindsOf(withFree(300 * MIB))).toEqual(['add-replica'])
  expect(kindsOf(withFree(299 * MIB))).toEqual(['split'])
})

it('a forecast counts the bytes of the copies that wait', () => {
  const forecast = new RebalanceForecast(grown())
  for (const _ of forecast.run());
  expect(forecast.bytes).toBe(2 * LARGE.bytes)
})
