import { SeededRandom } from '@cordillera/base'
import { expect, test } from 'vitest'
import type { Decision } from './operator.js'
import { ProjectedCluster } from './projected-cluster.js'
import { ClusterModel } from './testing/cluster-model.js'

/** The load that saturates a node. */
const CAPACITY = 30_000

/** Three nodes with one range. Node 1 runs the oracle. */
function newCluster(writeFraction: number, zones = 1): ClusterModel {
  const cluster = new ClusterModel([0, 1, 2].map((i) => `zone=${i % zones}`))
  const system = cluster.addRange([1, 2, 3], { bytes: 1 << 10 })
  system.descriptor = { ...system.descriptor, rangeId: 1, start: '' }
  cluster.addRange([2, 1, 3], { load: 1_000, bytes: 16 << 20 })
  cluster.writeFraction = writeFraction
  cluster.capacity = { cpu: CAPACITY }
  return cluster
}

function run(cluster: ClusterModel, seconds: number) {
  const decisions: Decision[] = []
  const rates = [cluster.saturate()]
  for (let second = 0; second < seconds; second++) {
    decisions.push(...cluster.step())
    rates.push(cluster.saturate())
  }
  return { decisions, rate: rates.at(-1)!, lowest: Math.min(...rates) }
}

function grow(cluster: ClusterModel, size: number, zones = 1): void {
  while (cluster.nodes.length < size) cluster.addNode(`zone=${cluster.nodes.length % zones}`)
}

test('three nodes keep one range for writes, and spread reads over a few', () => {
  expect(run(newCluster(1), 120).decisions).toEqual([])
  const reads = newCluster(0)
  expect(run(reads, 120).rate).toBeGreaterThan(2.6 * CAPACITY)
  expect(reads.ranges).toHaveLength(1 + 6)
})

const WORKLOADS = [1, 0.5, 0.05].flatMap((writeFraction) => [1, 3].map((zones) => ({ writeFraction, zones })))
const GROWTHS = [[6, 9], [9], [4, 5, 6, 7, 8, 9, 12], [24], [48]]

test.each(WORKLOADS.flatMap((workload) => GROWTHS.map((sizes) => ({ sizes, ...workload }))))(
  'growing to $sizes nodes in $zones zones pays at a write fraction of $writeFraction, and then nothing moves',
  ({ sizes, writeFraction, zones }) => {
    const cluster = newCluster(writeFraction, zones)
    const first = run(cluster, 60).rate
    let before = first
    for (const size of sizes) {
      grow(cluster, size, zones)
      const { rate, lowest } = run(cluster, 120)
      expect(lowest / before).toBeGreaterThan(0.7)
      expect(rate / before).toBeGreaterThan(0.9)
      before = rate
    }
    const { length } = cluster.nodes
    // The oracle takes more than a node's share from about 15 nodes on, and then sets the limit.
    // Six ranges of reads stay whole on nine nodes, because a split would cost more than it gains.
    const [efficiency, limit] = writeFraction > 0.1 ? [length === 9 ? 0.7 : 0.6, 3] : [0.6, 8]
    expect(before / first).toBeGreaterThan(Math.min(efficiency * (length / 3), limit))
    expect(cluster.ranges.length).toBeLessThanOrEqual(2 * length + 1)
    const random = new SeededRandom(1)
    cluster.observed = (load) => load * (0.98 + random.below(41) / 1_000)
    // Noise can set off a move that was just short of its margin, but nothing moves back.
    expect(run(cluster, 60).decisions.length).toBeLessThanOrEqual(length / 3)
    expect(run(cluster, 60).decisions).toEqual([])
  },
)

test('a busy range splits before it is copied, and each part is copied as rarely as possible', () => {
  const cluster = newCluster(1)
  run(cluster, 10)
  grow(cluster, 6)
  const kinds = run(cluster, 120).decisions.flatMap(({ operator: { kind, rangeId } }) =>
    rangeId === 1 || kind === 'transfer-leader' ? [] : kind,
  )
  expect(kinds).toEqual(['split', 'replace-replica', 'replace-replica', 'replace-replica'])
})

test('a hot key gets a node for itself, however uneven that makes the leader counts', () => {
  const cluster = new ClusterModel(['', '', ''])
  cluster.capacity = { cpu: CAPACITY }
  for (let i = 0; i < 90; i++) cluster.addRange([0, 1, 2].map((at) => 1 + ((i + at) % 3)))
  const gets = { writeFraction: 0, valueBytes: 0 }
  cluster.serve([
    { from: 0, to: 90, perSec: 600, ...gets },
    { from: 3.5, to: 3.5, perSec: 400, ...gets },
  ])
  expect(run(cluster, 70).rate).toBeGreaterThan((0.95 * CAPACITY) / 0.4)
})

test('splits stop when the only nodes of two zones limit the writes', () => {
  const cluster = newCluster(1, 3)
  for (let i = 0; i < 6; i++) cluster.addNode('zone=0')
  run(cluster, 120)
  expect(run(cluster, 60).decisions).toEqual([])
  expect(cluster.ranges.length).toBeLessThanOrEqual(1 + 4)
})

test('followers of busy ranges spread out, although leaders and replica counts are even', () => {
  const cluster = new ClusterModel(Array.from({ length: 6 }, () => ''))
  cluster.addBottleneck('cpu').writeFraction = 1
  // Nodes 1 and 2 follow all busy ranges, and the others make up for it with idle ones.
  for (let i = 0; i < 24; i++) cluster.addRange([3 + (i % 4), 1, 2], { load: 500 })
  for (let i = 0; i < 24; i++) cluster.addRange([0, 1, 2].map((at) => 3 + ((i + at) % 4)))
  cluster.settle()
  const { nodes, meanLoad } = new ProjectedCluster(cluster.state())
  for (const { load } of nodes) expect(load / meanLoad).toBeLessThan(1.15)
})

test.each([0, 16])('eager splits give each added node a share of the writes, beside %i idle ranges', (idle) => {
  const cluster = newCluster(1)
  Object.assign(cluster.settings, { rangeSplitEagerly: true })
  for (let i = 0; i < idle; i++) cluster.addRange([1, 2, 3], { bytes: 1 << 20 })
  for (const size of [3, 4, 5]) {
    grow(cluster, size)
    run(cluster, 60)
    const total = cluster.ranges.reduce((sum, { load }) => sum + load, 0)
    // From five nodes on, the oracle is a share by itself.
    for (const { nodeId } of cluster.nodes.slice(size < 5 ? 0 : 1))
      expect(cluster.loadOf(nodeId)).toBeGreaterThan(total / size / 2)
    expect(run(cluster, 30).decisions).toEqual([])
  }
})
