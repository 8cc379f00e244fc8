import { expect, it } from 'vitest'
import { decide } from './decide.js'
import { explainRange } from './explain.js'
import { tryParsePreference, unmatchedLocalities } from './leader-preference.js'
import { ProjectedCluster } from './projected-cluster.js'
import { decideScatter } from './scatter.js'
import { ClusterModel } from './testing/cluster-model.js'
import { reportBottleneck } from './testing/report-bottleneck.js'
import { type SmallCluster, smallCluster } from './testing/small-cluster.js'

const zones = (names: string): string[] => [...names].map((name) => `zone=${name}`)

/** The system range and `ranges` others, all on the same nodes and led by the first of them. */
function clusterOf(names: string, on: readonly number[], ranges: number, leadersIn = 'zone=a', load = 0) {
  const cluster = new ClusterModel(zones(names), { leadersIn })
  const system = cluster.addRange(on, { bytes: 1 << 10 })
  system.descriptor = { ...system.descriptor, rangeId: 1, start: '' }
  for (let left = ranges; left > 0; left--) cluster.addRange(on, { bytes: 1 << 10, load })
  return cluster
}

const leadingZones = (cluster: ClusterModel): string =>
  [...new Set(cluster.ranges.map(({ leader }) => cluster.node(leader).locality.at(-1)))].sort().join('')

function run(cluster: ClusterModel, seconds: number): void {
  for (let left = seconds; left > 0; left--) cluster.step()
}

it.each(['a', 'zone=', 'zone=a;zone=b', 'zone=a,zone=b', 'zone=a, zone=b', 'zone=a=b'])('%s is malformed', (text) => {
  expect(tryParsePreference(text)).toBeUndefined()
})

it('a locality matches the nodes that have all of its tiers', () => {
  const settings = { leadersIn: 'zone=a region=us,zone=a region=eu' }
  const state = smallCluster({ nodes: ['region=eu,zone=a', 'region=us,zone=b'], ranges: [], settings })
  expect(unmatchedLocalities(state)).toEqual(['region=us,zone=a'])
})

it('leaders follow the order of the localities, and return only after the grace period', () => {
  const cluster = clusterOf('cba', [1, 2, 3], 6, 'zone=a zone=b')
  expect(cluster.settle()).toBe(7)
  expect(leadingZones(cluster)).toBe('a')
  cluster.setUp([3], false)
  cluster.settle()
  expect(leadingZones(cluster)).toBe('b')
  cluster.setUp([3], true)
  run(cluster, 4)
  expect(leadingZones(cluster)).toBe('b')
  run(cluster, 3)
  expect(leadingZones(cluster)).toBe('a')
  cluster.node(3).membership = 'draining'
  expect(cluster.settle()).toBe(7)
  expect(leadingZones(cluster)).toBe('b')
})

it('the other nodes share the leaderships while the preferred one is unhealthy', () => {
  const cluster = clusterOf('abc', [2, 1, 3], 6)
  cluster.node(1).disk = { capacityBytes: 1 << 30, foreignBytes: 1 << 30 }
  cluster.settle()
  expect(leadingZones(cluster)).toBe('bc')
})

it('every range gets a voter in the preferred zone, whose nodes then lead equally many', () => {
  const cluster = clusterOf('bcdaa', [1, 2, 3], 40)
  cluster.settle()
  expect(leadingZones(cluster)).toBe('a')
  expect(Math.abs(cluster.leadersOf(4) - cluster.leadersOf(5))).toBeLessThanOrEqual(4)
})

it('a node that joins the preferred zone gets its share of the leaderships', () => {
  const cluster = clusterOf('abcabc', [1, 2, 3], 40)
  cluster.settle()
  expect(leadingZones(cluster)).toBe('a')
  expect(cluster.leadersOf(4)).toBeGreaterThanOrEqual(18)
})

it('load is balanced among the preferred nodes, and that of followers among the others', () => {
  const cluster = clusterOf('abcabc', [1, 2, 3], 12, 'zone=a', 5_000).addBottleneck('cpu')
  for (let left = 12; left > 0; left--) cluster.addRange([4, 5, 6], { bytes: 1 << 10 })
  Object.assign(cluster, { writeFraction: 1 })
  cluster.settle()
  const { nodes, meanLoad } = new ProjectedCluster(cluster.state())
  expect(leadingZones(cluster)).toBe('a')
  for (const { load } of nodes) expect(load / meanLoad).toBeLessThan(1.15)
  expect(nodes[1]!.load / nodes[4]!.load).toBeLessThan(1.5)
})

it('two preferred nodes come to share the reads of ranges that only one of them held', () => {
  const cluster = clusterOf('abcabc', [1, 2, 3], 12, 'zone=a', 1_000)
  for (let left = 12; left > 0; left--) cluster.addRange([4, 5, 6], { bytes: 1 << 10 })
  cluster.capacity = { cpu: 30_000 }
  cluster.overload()
  cluster.settle()
  expect(cluster.saturate()).toBeGreaterThan(0.9 * 2 * 30_000)
})

it('preferred nodes within the tolerance make no move, although the others are idle', () => {
  const cluster = new ClusterModel(zones('aabbcc'), { leadersIn: 'zone=a' }).addBottleneck('cpu')
  for (let i = 0; i < 120; i++) {
    const [near, far] = [i % 2 === 0 ? [1, 2] : [2, 1], 3 + (i % 4)]
    cluster.addRange([...near, far], { load: i % 2 === 0 ? 1_080 : 920 })
  }
  expect(decide(cluster.state()).filter(({ code }) => code === 'load')).toEqual([])
})

it.each(['cpu', 'link'] as const)('no range splits for a full %s if only one node may lead', (resource) => {
  const cluster = clusterOf('abc', [1, 2, 3], 1, 'zone=a', 5_000)
  Object.assign(cluster, { valueBytes: 1_000, capacity: { [resource]: 1e5 } })
  cluster.overload()
  run(cluster, 60)
  expect(cluster.ranges).toHaveLength(2)
  expect(reportBottleneck(cluster.state())?.remedy).toBe('no-preferred-room')
})

it('neighbours on different preferred nodes merge without a leader in another zone', () => {
  const cluster = new ClusterModel(zones('abca'), { leadersIn: 'zone=a', mergeCooldownMs: 0 })
  for (const first of [1, 4]) cluster.addRange([first, 2, 3], { bytes: 1 })
  for (let left = 10; left > 0; left--) {
    cluster.step()
    expect(leadingZones(cluster)).toBe('a')
  }
  expect(cluster.ranges).toHaveLength(1)
})

it('a scatter spreads the leaders over the preferred nodes alone', () => {
  const cluster = clusterOf('abcad', [1, 2, 3], 8)
  const keys = cluster.ranges.slice(1).map(({ descriptor }) => descriptor.start)
  for (let left = 30; left > 0; left--) {
    cluster.step((state) => {
      const operators = decideScatter(state, { keys })
      const reason = { kind: 'balance-replicas', code: 'scatter', detail: '' } as const
      return operators === 'done' ? [] : operators.map((operator) => ({ ...reason, operator }))
    })
    expect(leadingZones(cluster)).toBe('a')
  }
  expect(decideScatter(cluster.state(), { keys })).toBe('done')
  expect(cluster.leadersOf(4)).toBe(4)
})

it('a disk that is too small for all ranges sheds some, and does not fetch them back', () => {
  const cluster = new ClusterModel(zones('abcd'), { leadersIn: 'zone=a' })
  for (let left = 40; left > 0; left--) cluster.addRange([1, 2, 3])
  cluster.node(1).disk = { capacityBytes: 42 * (32 << 20), foreignBytes: 0 }
  run(cluster, 150)
  expect(cluster.fillOf(1)).toBeLessThan(0.85)
  expect(cluster.leadersOf(1)).toBe(cluster.replicasOf(1))
  for (let left = 100; left > 0; left--) expect(cluster.step()).toEqual([])
})

it.each<[string, Partial<SmallCluster>]>([
  ['do preferred-locality', {}],
  ['no preferred', { ranges: [[1, 2, 3]] }],
  ['wait preferred-unavailable', { states: { 1: 'down' } }],
  ['wait paused', { settings: { pausedForMs: 1 } }],
  ['no no-preferred-node', { settings: { leadersIn: 'zone=x' } }],
])('range explain says "%s"', (expected, { settings, ...rest }) => {
  const state = { nodes: zones('abc'), ranges: [[2, 1, 3]], ...rest, settings: { leadersIn: 'zone=a', ...settings } }
  const { verdict, code } = explainRange(smallCluster(state), 2).find(({ kind }) => kind === 'prefer-leaders')!
  expect(`${verdict} ${code}`).toBe(expected)
})

it('leaders stay where they are while placement is off', () => {
  const settings = { leadersIn: 'zone=a', placementEnabled: false }
  expect(decide(smallCluster({ nodes: zones('abc'), ranges: [[2, 1, 3]], settings }))).toEqual([])
})
