import { expect, test } from 'vitest'
import type { ClusterState } from './cluster-state.js'
import { MergeLoadHeadroom } from './merge-load-headroom.js'
import { NodeCapacityEstimator } from './node-capacity-estimator.js'
import type { Decision } from './operator.js'
import { decideScatter } from './scatter.js'
import { ClusterModel } from './testing/cluster-model.js'
import { reportBottleneck } from './testing/report-bottleneck.js'
import { smallCluster } from './testing/small-cluster.js'

function clusterOf(weights: readonly number[], ranges: number, load = 0): ClusterModel {
  const cluster = new ClusterModel(weights.map(() => ''))
  for (const [i, weight] of weights.entries()) cluster.nodes[i]!.weight = weight
  const placesOf = (i: number) => [0, 1, 2].map((k) => 1 + ((i + k) % weights.length))
  for (let i = 0; i < ranges; i++) cluster.addRange(placesOf(i), { load })
  return cluster
}

function rateAfter(cluster: ClusterModel, seconds: number): number {
  for (let second = 0; second < seconds; second++) {
    cluster.saturate()
    cluster.step()
  }
  return cluster.saturate()
}

function expectTargets(cluster: ClusterModel, ranges: number): void {
  const total = cluster.nodes.reduce((sum, { weight }) => sum + weight!, 0)
  for (const { nodeId, weight } of cluster.nodes) {
    const share = (ranges * weight!) / total
    expect(Math.abs(cluster.replicasOf(nodeId) / (3 * share) - 1)).toBeLessThanOrEqual(0.101)
    expect(Math.abs(cluster.leadersOf(nodeId) / share - 1)).toBeLessThanOrEqual(0.101)
  }
}

test('replicas and leaders follow the weights, also after a change', () => {
  const cluster = clusterOf([2, 1, 1, 1, 1, 1, 0.5, 0.5], 160)
  cluster.settle()
  expectTargets(cluster, 160)
  cluster.node(1).weight = 0.5
  cluster.node(8).weight = 2
  cluster.settle()
  expectTargets(cluster, 160)
})

test('only the ratios of the weights matter', () => {
  expect(clusterOf([0.1, 0.1, 0.1, 0.1, 0.1], 40, 1_000).addBottleneck('cpu').settle()).toBe(0)
})

test('a large weight gets no more data than its disk has room for', () => {
  const cluster = clusterOf([4, 1, 1, 1, 1], 50)
  cluster.node(1).disk = { capacityBytes: 40 * (32 << 20), foreignBytes: 0 }
  cluster.settle()
  expect(cluster.fillOf(1)).toBeLessThanOrEqual(0.75)
})

test('a scatter follows the weights', () => {
  const cluster = clusterOf([2, 1, 1, 1, 1, 1, 0.5, 0.5], 160)
  const keys = cluster.ranges.map(({ descriptor }) => descriptor.start)
  let isDone = false
  const scatter = (state: ClusterState): Decision[] => {
    const operators = decideScatter(state, { keys })
    isDone = operators === 'done'
    const reason = { kind: 'balance-replicas', code: 'scatter', detail: '' } as const
    return operators === 'done' ? [] : operators.map((operator) => ({ ...reason, operator }))
  }
  for (let second = 0; second < 300 && !isDone; second++) cluster.step(scatter)
  expect(isDone).toBe(true)
  expectTargets(cluster, 160)
})

test.each([
  ['link', 1e6, { writeFraction: 1, valueBytes: 16_384 }],
  ['cpu', 60_000, { writeFraction: 1, valueBytes: 100 }],
  ['cpu', 60_000, { writeFraction: 0, valueBytes: 100 }],
])('a node with half the %s (of %i, %o) is named, and helps once it has its weight', (resource, most, mix) => {
  const cluster = Object.assign(clusterOf([1, 1, 1, 1, 1], 40, 100), mix, { capacity: { [resource]: most } })
  const five = rateAfter(cluster, 60)
  cluster.addNode('').capacity = { [resource]: most / 2 }
  expect(rateAfter(cluster, 150)).toBeLessThan(0.75 * five)
  expect(reportBottleneck(cluster.state())?.advice).toMatch(/^node 6 has a weight of 1, .* node weight 6 /)
  cluster.node(6).weight = 0.5
  expect(rateAfter(cluster, 150)).toBeGreaterThanOrEqual(0.95 * five)
})

test('a hot range that cannot split goes to the largest node', () => {
  const cluster = clusterOf([0.5, 1, 2], 12, 100).addBottleneck('cpu')
  Object.assign(cluster.settings, { splitLoadPerSec: Number.POSITIVE_INFINITY })
  const hot = cluster.addRange([1, 2, 3], { load: 10_000 })
  cluster.settle()
  expect(hot.leader).toBe(3)
})

test('what a large node has carried proves less for a small one', () => {
  const ranges = [2_000, 500, 500].map((readsPerSec, i) => ({ on: [1 + i], readsPerSec }))
  const admitsAt = (weight: number): boolean => {
    const equal = smallCluster({ nodes: ['', '', ''], ranges })
    const state = { ...equal, nodes: equal.nodes.with(0, { ...equal.nodes[0]!, weight }) }
    const estimator = new NodeCapacityEstimator()
    for (const laterMs of [0, 20_000]) estimator.observe({ ...state, nowMs: state.nowMs + laterMs })
    return new MergeLoadHeadroom({ ...state, provenUsage: estimator.usage }).admits(state.ranges[1]!, state.ranges[2]!)
  }
  expect([admitsAt(1), admitsAt(4)]).toEqual([true, false])
})
