import { SeededRandom } from '@cordillera/base'
import { expect, test } from 'vitest'
import { decideScatter, type ScatterRequest } from './scatter.js'
import { ClusterModel, type VirtualRange } from './testing/cluster-model.js'

/** A balanced cluster with data, and 200 empty ranges that have just split off one range. */
function presplit(localities: readonly string[], full: number) {
  const cluster = new ClusterModel(localities)
  const random = new SeededRandom(1)
  for (let i = 0; i < full; i++) {
    const nodes = new Set<number>()
    while (nodes.size < 3) nodes.add(1 + random.below(localities.length))
    cluster.addRange([...nodes])
  }
  cluster.settle()
  const fresh = Array.from({ length: 200 }, () => cluster.addRange([1, 2, 3], { bytes: 0 }))
  return { cluster, fresh, request: { keys: fresh.map(({ descriptor }) => descriptor.start) } }
}

/** Steps until the scatter is done. Returns the ids of the ranges that moved, once per move. */
function run(cluster: ClusterModel, request: ScatterRequest, stepsMax = 300): number[] {
  const moved: number[] = []
  for (let steps = 0, isDone = false; !isDone; steps++) {
    if (steps === stepsMax) throw new Error('not scattered')
    cluster.step((state) => {
      const operators = decideScatter(state, request)
      isDone = operators === 'done'
      if (operators === 'done') return []
      for (const { kind, rangeId } of operators) if (kind === 'replace-replica') moved.push(rangeId)
      return operators.map((operator) => ({ kind: 'balance-replicas', code: 'scatter', detail: '', operator }))
    })
  }
  return moved
}

const nodesOf = ({ descriptor }: VirtualRange) => descriptor.replicas.map(({ nodeId }) => nodeId)
const mostOf = (ids: readonly number[]) => Math.max(...ids.map((id) => ids.filter((other) => other === id).length))

test.for([6, 50])('a scatter spreads 200 empty ranges over %i nodes, and no full range moves', (nodes) => {
  const { cluster, fresh, request } = presplit(Array(nodes).fill(''), 20 * nodes)
  const full = () => cluster.ranges.slice(0, -200).map(nodesOf)
  const before = full()
  const moved = run(cluster, request)
  expect(moved.length).toBeLessThan(1.1 * (600 - 1_800 / nodes))
  const scattered = fresh.map(nodesOf)
  cluster.settle()
  expect(full()).toEqual(before)
  expect(fresh.map(nodesOf)).toEqual(scattered)
  expect(mostOf(scattered.flat())).toBeLessThanOrEqual(600 / nodes + 1)
  expect(mostOf(fresh.map(({ leader }) => leader))).toBeLessThanOrEqual((2 * 200) / nodes)
  expect(run(cluster, request)).toEqual([])
})

test('a scatter keeps one replica in each zone, however unequal the zones are', () => {
  const { cluster, fresh, request } = presplit(['zone=a', 'zone=b', ...Array(4).fill('zone=c')], 0)
  run(cluster, request)
  expect(fresh.filter((range) => !nodesOf(range).includes(1) || !nodesOf(range).includes(2))).toEqual([])
  expect(mostOf(fresh.flatMap(nodesOf).filter((id) => id > 2))).toBe(50)
})

test('a scatter of a span moves only the ranges that overlap it', () => {
  const { cluster, fresh } = presplit(Array(6).fill(''), 30)
  const span = { start: `${fresh[10]!.descriptor.start}x`, end: fresh[30]!.descriptor.start }
  const chosen = fresh.slice(10, 30)
  const moved = run(cluster, { keys: [], span })
  expect(chosen.map(({ descriptor }) => descriptor.rangeId)).toEqual(expect.arrayContaining(moved))
  expect(mostOf(chosen.flatMap(nodesOf))).toBe(10)
})

test('nothing moves until the last key starts a range', () => {
  const { cluster, request } = presplit(Array(6).fill(''), 0)
  expect(decideScatter(cluster.state(), { keys: [...request.keys, 'z'] })).toEqual([])
})

test('a scatter avoids a node that is down, and moves no replica of a range that misses one', () => {
  const { cluster, fresh, request } = presplit(Array(6).fill(''), 0)
  cluster.setUp([3], false)
  expect(() => run(cluster, request, 20)).toThrow('not scattered')
  expect(cluster.done.has('replace-replica')).toBe(false)
  cluster.setUp([3], true)
  cluster.setUp([6], false)
  run(cluster, request)
  expect(fresh.flatMap(nodesOf)).not.toContain(6)
  expect(mostOf(fresh.flatMap(nodesOf))).toBe(120)
})

test.for([
  { nodes: 6, ranges: 12 },
  { nodes: 6, ranges: 18 },
  { nodes: 9, ranges: 18 },
  { nodes: 12, ranges: 30 },
  { nodes: 50, ranges: 200 },
])('a scatter of $ranges ranges on $nodes nodes leaves the leaders even', ({ nodes, ranges }) => {
  for (let seed = 1; seed <= 10; seed++) {
    const random = new SeededRandom(seed)
    const cluster = new ClusterModel(Array(nodes).fill(''))
    for (let i = 0; i < ranges; i++) cluster.addRange([1, 2, 3], { bytes: random.below(64 << 20) })
    run(cluster, { keys: cluster.ranges.map(({ descriptor }) => descriptor.start) })
    const leaders = cluster.nodes.map(({ nodeId }) => cluster.leadersOf(nodeId))
    expect(Math.max(...leaders) - Math.min(...leaders), `seed ${seed}: ${leaders}`).toBeLessThanOrEqual(1)
  }
})
