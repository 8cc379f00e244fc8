import { SeededRandom } from '@cordillera/base'
import { expect, test } from 'vitest'
import { explainRange } from './explain.js'
import type { Decision } from './operator.js'
import { type Capacity, ClusterModel } from './testing/cluster-model.js'

const bytesPerSecOf = (megabits: number): number => (megabits * 1e6) / 8

/**
 * Three nodes with one range. Splits miss their aim by up to a tenth, and loads have some noise.
 */
function newCluster(capacity: Capacity, writeFraction: number, valueBytes: number, seed = 1): ClusterModel {
  const random = new SeededRandom(seed)
  const off = (percent: number): number => 1 + (random.below(2 * percent + 1) - percent) / 100
  const cluster = new ClusterModel(['', '', ''])
  const system = cluster.addRange([1, 2, 3], { bytes: 1 << 10 })
  system.descriptor = { ...system.descriptor, rangeId: 1, start: '' }
  cluster.addRange([2, 1, 3], { load: 1, bytes: 16 << 20 })
  cluster.splitFraction = () => off(10) / 2
  cluster.observed = (load) => load * off(5)
  return Object.assign(cluster, { capacity, writeFraction, valueBytes })
}

function run(cluster: ClusterModel, seconds: number): Decision[] {
  return Array.from({ length: seconds }, () => {
    cluster.saturate()
    return cluster.step()
  }).flat()
}

function grow(cluster: ClusterModel, size: number): void {
  while (cluster.nodes.length < size) cluster.addNode('')
}

const splitsIn = (decisions: Decision[]): number => decisions.filter(({ kind }) => kind === 'split').length

const BOTTLENECKS = [
  { name: 'puts on links of 8 Mbit/s', capacity: { link: bytesPerSecOf(8) }, writeFraction: 1, valueBytes: 16 << 10 },
  { name: 'gets on links of 8 Mbit/s', capacity: { link: bytesPerSecOf(8) }, writeFraction: 0, valueBytes: 2 << 10 },
  {
    name: 'puts on links of 10 Gbit/s',
    capacity: { link: bytesPerSecOf(10_000) },
    writeFraction: 1,
    valueBytes: 1 << 20,
  },
  {
    name: 'gets on links of 10 Gbit/s',
    capacity: { link: bytesPerSecOf(10_000) },
    writeFraction: 0,
    valueBytes: 1 << 20,
  },
  { name: 'puts on disks of 125 MB/s', capacity: { disk: 125e6 }, writeFraction: 1, valueBytes: 16 << 10 },
]

test.each(BOTTLENECKS.flatMap((bottleneck) => [4, 6, 9].map((nodes) => ({ nodes, ...bottleneck }))))(
  '$name come near the limit of $nodes nodes, and then converge',
  ({ capacity, writeFraction, valueBytes, nodes }) => {
    for (let seed = 1; seed <= 5; seed++) {
      const cluster = newCluster(capacity, writeFraction, valueBytes, seed)
      run(cluster, 30)
      grow(cluster, nodes)
      run(cluster, 180)
      const limit = (nodes * Object.values(capacity)[0]!) / valueBytes / (writeFraction === 1 ? 3 : 1)
      expect(cluster.saturate() / limit, `seed ${seed}`).toBeGreaterThan(0.85)
      expect(cluster.ranges.length, `seed ${seed}`).toBeLessThanOrEqual(6 * nodes)
      run(cluster, 120)
      expect(run(cluster, 120), `seed ${seed}`).toEqual([])
    }
  },
)

test('a node whose link always looks full does not cause splits without end', () => {
  const cluster = newCluster({ link: bytesPerSecOf(1_000) }, 0.5, 16 << 10)
  grow(cluster, 6)
  cluster.node(2).capacity = { link: bytesPerSecOf(50) }
  run(cluster, 600)
  expect(splitsIn(run(cluster, 600))).toBe(0)
  expect(cluster.ranges.length).toBeLessThanOrEqual(6 * 6)
})

test('full disks make no splits while every node holds every range', () => {
  const cluster = newCluster({ disk: 125e6 }, 1, 16 << 10)
  expect(splitsIn(run(cluster, 120))).toBe(0)
  const { detail } = explainRange(cluster.state(), 3).find(({ kind }) => kind === 'split')!
  expect(detail).toMatch(/^the disk of node \d is saturated with writes, but .* add a machine$/)
})

test('a split for a full link names that link', () => {
  const cluster = newCluster({ link: bytesPerSecOf(8) }, 1, 16 << 10)
  expect(run(cluster, 31)[0]!.detail).toMatch(
    /^serves \d+ requests\/s with \d+ kB\/s, and the network link of node 2 is full/,
  )
})

test('a move for a full link names a direction in which the giver carries more', () => {
  const moves = [1, 2, 3].flatMap((seed) => {
    const cluster = newCluster({ link: bytesPerSecOf(8) }, 1, 16 << 10, seed)
    grow(cluster, 6)
    return run(cluster, 120).filter(({ kind, code }) => kind !== 'split' && code === 'load')
  })
  const gaps = moves.map(({ detail }) => {
    const [, giver, receiver] = /take (\d+) % of the mean bytes (?:sent|written), .* take (\d+) %/.exec(detail)!
    return Number(giver) - Number(receiver)
  })
  expect(gaps).not.toEqual([])
  expect(Math.min(...gaps)).toBeGreaterThan(0)
})

test.each([
  { nodes: 5, ranges: 20 },
  { nodes: 6, ranges: 60 },
  { nodes: 12, ranges: 120 },
])('noise of 30 percent in $ranges ranges on $nodes nodes moves little in half an hour', ({ nodes, ranges }) => {
  const random = new SeededRandom(1)
  const cluster = new ClusterModel(Array(nodes).fill(''))
  cluster.addBottleneck('cpu').writeFraction = 0.2
  for (let i = 0; i < ranges; i++)
    cluster.addRange(
      [0, 1, 2].map((at) => 1 + ((i + at) % nodes)),
      { load: 500 + random.below(1_000) },
    )
  cluster.settle()
  cluster.observed = (load) => load * (0.7 + random.below(601) / 1_000)
  const decisions = Array.from({ length: 1_800 }, () => cluster.step()).flat()
  expect(decisions.length).toBeLessThanOrEqual(ranges)
})

test('a node that is down most of the time gets leaderships only after its first outage', () => {
  const cluster = new ClusterModel(Array(6).fill(''))
  for (let i = 0; i < 60; i++) cluster.addRange([0, 1, 2].map((at) => 1 + ((i + at) % 6)))
  const ledAfterOutage = (upSeconds: number): number => {
    cluster.setUp([3], false)
    for (let second = 0; second < 110; second++) cluster.step()
    cluster.setUp([3], true)
    for (let second = 0; second < upSeconds; second++) cluster.step()
    return cluster.leadersOf(3)
  }
  expect([10, 10, 10, 10, 30].map(ledAfterOutage).map((led) => led > 0)).toEqual([true, false, false, false, true])
})
