import { assert, type NodeId, SeededRandom } from '@cordillera/base'
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import type { PlacementSettings } from './cluster-state.js'
import { explainRange } from './explain.js'
import { effectiveReplicas } from './initial-placement.js'
import { LeaderBalancer } from './leader-balancer.js'
import { pairDiversity, parseLocality } from './locality.js'
import { countMachines } from './machines.js'
import type { ActionCode, Decision, Operator } from './operator.js'
import { ProjectedCluster } from './projected-cluster.js'
import { ClusterModel, type VirtualRange } from './testing/cluster-model.js'
import { countBand, isOutside, loadBand, movableLoad, type ToleranceBand } from './tolerance-band.js'

const numRuns = Number(process.env.CORDILLERA_RUNS ?? 120)

const shape = fc.record({
  racks: fc.integer({ min: 1, max: 4 }),
  nodeCount: fc.integer({ min: 1, max: 9 }),
  ranges: fc.integer({ min: 1, max: 60 }),
  setting: fc.constantFrom(1, 3, 5),
  picks: fc.array(fc.nat(), { minLength: 80, maxLength: 80 }),
  loads: fc.array(fc.integer({ min: 0, max: 2000 }), { minLength: 60, maxLength: 60 }),
})

type Shape = typeof shape extends fc.Arbitrary<infer T> ? T : never

function isOutsideInner(band: ToleranceBand, value: number): boolean {
  return value < band.innerLow || value > band.innerHigh
}

function build({ racks, nodeCount, ranges, setting, picks, loads }: Shape, settings: Partial<PlacementSettings> = {}) {
  const localities = Array.from({ length: nodeCount }, (_, i) => `rack=${i % racks}`)
  const cluster = new ClusterModel(localities, { replicas: setting, ...settings }).addBottleneck('cpu')
  for (let i = 0; i < ranges; i++) {
    const count = effectiveReplicas(setting, nodeCount)
    const first = picks[i]! % nodeCount
    // Consecutive nodes, so that nodes and racks start out uneven.
    const places = Array.from({ length: count }, (_, at) => ((first + at) % nodeCount) + 1)
    cluster.addRange(places, { load: loads[i]!, bytes: 1 << 20 })
  }
  return cluster
}

function spread(cluster: ClusterModel, nodes: readonly NodeId[]): number {
  const places = nodes.map((nodeId) => parseLocality(cluster.node(nodeId).locality)!)
  let sum = 0
  for (const a of places) for (const b of places) sum += pairDiversity(a, b)
  return sum / 2
}

/** Invariants that must hold after every step. */
function checkSecond(cluster: ClusterModel, decisions: readonly Decision[]): void {
  const running = cluster.running.map(({ operator }) => operator)
  assert(new Set(running.map(({ rangeId }) => rangeId)).size === running.length, 'one operator per range')
  const rangeOf = new Map(cluster.ranges.map((range) => [range.descriptor.rangeId, range]))
  const [incoming, outgoing] = [new Map<NodeId, number>(), new Map<NodeId, number>()]
  for (const operator of running) {
    if (operator.kind !== 'add-replica' && operator.kind !== 'replace-replica') continue
    incoming.set(operator.to, (incoming.get(operator.to) ?? 0) + 1)
    const { leader } = rangeOf.get(operator.rangeId)!
    outgoing.set(leader, (outgoing.get(leader) ?? 0) + 1)
  }
  for (const counts of [incoming, outgoing]) {
    for (const count of counts.values()) assert(count <= cluster.settings.movesPerNodeMax, 'no more moves than allowed')
  }
  for (const { descriptor } of cluster.ranges) {
    const nodes = descriptor.replicas.map(({ nodeId }) => nodeId)
    assert(countMachines(nodes.map((nodeId) => cluster.node(nodeId))) === nodes.length, 'one replica per machine')
  }
  for (const { operator, code } of decisions) checkDecision(cluster, operator, code, rangeOf.get(operator.rangeId)!)
}

/** Every change keeps a live quorum, and only repairs may reduce diversity. */
function checkDecision(cluster: ClusterModel, operator: Operator, code: ActionCode, range: VirtualRange): void {
  if (operator.kind !== 'replace-replica' && operator.kind !== 'remove-replica') return
  const before = range.descriptor.replicas.map(({ nodeId }) => nodeId)
  const after = before.filter((nodeId) => nodeId !== operator.from)
  if (operator.kind === 'replace-replica') after.push(operator.to)
  const live = after.filter((nodeId) => cluster.node(nodeId).isUp).length
  assert(live * 2 > after.length, 'a quorum of live voters is left')
  if (operator.kind === 'remove-replica' || code === 'dead-node' || code === 'decommission') return
  const gain = spread(cluster, after) - spread(cluster, before)
  assert(code === 'failure-domain' ? gain > 0 : gain >= 0, 'the spread does not shrink')
}

/** Steps until the cluster settles. Returns the number of decisions. */
function settle(cluster: ClusterModel, secondsMax = 300): number {
  let decided = 0
  for (let seconds = 0; seconds < secondsMax; seconds++) {
    const decisions = cluster.step()
    checkSecond(cluster, decisions)
    decided += decisions.length
    if (decisions.length === 0 && cluster.running.length === 0) return decided
  }
  throw new Error(`not settled: ${JSON.stringify(cluster.step())}`)
}

/** Allows one replica beyond the tolerance, because leaders' replicas cannot move. */
function expectEvenReplicas(cluster: ClusterModel): void {
  const counts = cluster.nodes.map(({ nodeId }) => cluster.replicasOf(nodeId))
  const total = counts.reduce((a, b) => a + b, 0)
  const band = countBand(total / counts.length, cluster.settings.balanceTolerance)
  const isEven = counts.every((count) => !isOutside(band, count))
  if (!isEven) expect(Math.max(...counts) - Math.min(...counts), `${counts}`).toBeLessThanOrEqual(2)
}

test('any cluster settles with even replicas after a bounded number of decisions', async () => {
  await fc.assert(
    fc.property(shape, (drawn) => {
      const cluster = build({ ...drawn, racks: 1 })
      const decided = settle(cluster)
      // Each replica and leadership moves only a few times.
      expect(decided).toBeLessThanOrEqual(drawn.ranges * (drawn.setting + 3) + 10)
      expectEvenReplicas(cluster)
      for (let i = 0; i < 5; i++) expect(cluster.step()).toEqual([])
    }),
    { numRuns },
  )
})

test('a cluster with failure domains settles with maximum diversity', async () => {
  await fc.assert(
    fc.property(shape, (drawn) => {
      const cluster = build(drawn)
      settle(cluster)
      const count = effectiveReplicas(drawn.setting, drawn.nodeCount)
      const racks = Math.min(drawn.racks, drawn.nodeCount, count)
      for (const { descriptor } of cluster.ranges) {
        const used = new Set(descriptor.replicas.map(({ nodeId }) => cluster.node(nodeId).locality))
        expect(used.size).toBe(racks)
      }
    }),
    { numRuns },
  )
})

/** True if leader counts are balanced and true loads are within the inner band. */
function isInnerBalanced(cluster: ClusterModel): boolean {
  const projection = new ProjectedCluster(cluster.state())
  const { ranges, leading, sizes } = projection
  const { balanceTolerance, balanceLoadMinPerSec } = cluster.settings
  const band = loadBand(ranges, sizes, balanceTolerance, balanceLoadMinPerSec)
  const balance = new LeaderBalancer(projection)
  return leading.every((node) => {
    const largest = Math.max(0, ...ranges.filter(({ leader }) => leader === node).map(({ load }) => load))
    return !balance.isOutside(node) && !isOutsideInner(band, movableLoad(band, node.load, largest))
  })
}

test('noise moves nothing in a balanced cluster, and little in one that cannot be balanced', async () => {
  let balanced = 0
  await fc.assert(
    fc.property(shape, fc.integer(), (drawn, seed) => {
      const cluster = build(drawn)
      settle(cluster)
      const isBalanced = isInnerBalanced(cluster)
      const random = new SeededRandom(seed)
      const amplitude = cluster.settings.balanceTolerance / 4
      cluster.observed = (load) => load * (1 + amplitude * (random.below(2001) / 1000 - 1))
      const minute = (): Decision[] => Array.from({ length: 60 }, () => cluster.step()).flat()
      const decisions = minute()
      if (isBalanced) expect(decisions).toEqual([])
      // Noise can lead out of a local minimum, which allows a few more moves.
      expect(decisions.length).toBeLessThanOrEqual(drawn.ranges + 5)
      // A cluster with too few ranges to balance makes occasional transfers.
      expect(minute().length).toBeLessThan(20)
      const snapshots = decisions.filter(({ operator }) => operator.kind === 'replace-replica')
      // With one replica per range, load can only move by snapshot.
      if (drawn.setting > 1) expect(snapshots.length).toBeLessThanOrEqual(8)
      if (isBalanced) balanced++
    }),
    { numRuns },
  )
  expect(balanced).toBeGreaterThan(numRuns / 4)
})

test('a range that noise makes hot now and then sends no leadership back and forth', () => {
  // An even share is 1,955. The node with the range of 1,976 leads too few, unless that range is hot.
  const loads = [122, 820, 6, 1837, 1338, 8, 1386, 868, 1469, 60, 10, 1976, 1833]
  const picks = [1, 0, 0, 4, 0, 0, 4, 0, 3, 0, 0, 0, 2]
  const cluster = build({ racks: 1, nodeCount: 6, ranges: loads.length, setting: 3, picks, loads })
  settle(cluster)
  const random = new SeededRandom(0)
  cluster.observed = (load) => load * (1 + (random.below(51) - 25) / 1000)
  const decisions = Array.from({ length: 120 }, () => cluster.step()).flat()
  const moved = decisions.map(({ operator }) => operator.rangeId)
  expect(moved).toEqual([...new Set(moved)])
})

test('each replica of a dead node is replaced exactly once', async () => {
  await fc.assert(
    fc.property(shape, fc.nat(), (drawn, pick) => {
      fc.pre(drawn.nodeCount >= 4 && drawn.setting === 3)
      const cluster = build({ ...drawn, racks: 1, loads: drawn.loads.map(() => 0) })
      settle(cluster)
      const dead = 1 + (pick % drawn.nodeCount)
      const lost = cluster.replicasOf(dead)
      cluster.setUp([dead], false)
      cluster.nowMs += cluster.settings.deadAfterMs
      const replacedBefore = cluster.done.get('replace-replica') ?? 0
      settle(cluster)
      expect(cluster.replicasOf(dead)).toBe(0)
      for (const { descriptor } of cluster.ranges) expect(descriptor.replicas).toHaveLength(3)
      expect((cluster.done.get('replace-replica') ?? 0) - replacedBefore).toBeLessThanOrEqual(lost * 1.1 + 2)
    }),
    { numRuns: 60 },
  )
})

test('ranges keep a live quorum and settle as nodes join, fail, drain and leave', async () => {
  const event = fc.record({ kind: fc.constantFrom('join', 'down', 'up', 'drain', 'leave', 'wait'), pick: fc.nat() })
  await fc.assert(
    fc.property(shape, fc.array(event, { maxLength: 12 }), (drawn, events) => {
      const cluster = build(drawn)
      for (const { kind, pick } of events) {
        const node = cluster.node(1 + (pick % cluster.nodes.length))
        const up = cluster.nodes.filter(({ isUp }) => isUp).length
        if (kind === 'join' && cluster.nodes.length < 12) cluster.addNode(`rack=${pick % drawn.racks}`)
        else if (kind === 'down' && up === cluster.nodes.length) cluster.setUp([node.nodeId], false)
        else if (kind === 'up' && !node.isUp) cluster.setUp([node.nodeId], true)
        else if (kind === 'drain' && node.membership === 'member') node.membership = 'draining'
        else if (kind === 'leave' && cluster.nodes.length > 6) node.membership = 'decommissioning'
        else cluster.nowMs += 100_000
        for (let i = 0; i < 3; i++) checkSecond(cluster, cluster.step())
      }
      settle(cluster)
    }),
    { numRuns },
  )
})

test('replicas never share a machine as siblings join, die and leave, and as ranges merge', async () => {
  const siblings = fc.array(fc.nat(), { minLength: 1, maxLength: 8 })
  await fc.assert(
    fc.property(shape, siblings, (drawn, picks) => {
      const cluster = build({ ...drawn, racks: 1 }, { mergeCooldownMs: 10_000 })
      const added = picks.map((pick) =>
        Object.assign(cluster.addNode('rack=0', 0), { machine: 1 + (pick % drawn.nodeCount) }),
      )
      const copies = effectiveReplicas(drawn.setting, drawn.nodeCount)
      const gone = added[0]!
      settle(cluster)
      if (copies > 1 && picks[0]! % 2 === 0) cluster.setUp([gone.nodeId], false)
      else gone.membership = 'decommissioning'
      cluster.nowMs += cluster.settings.deadAfterMs
      settle(cluster)
      expect(cluster.replicasOf(gone.nodeId)).toBe(0)
      for (const range of cluster.ranges) Object.assign(range, { load: 0, peaks: [] })
      settle(cluster, 1500)
      expect(cluster.ranges.length).toBeLessThanOrEqual(Math.ceil(drawn.ranges * 0.7))
      for (const { descriptor } of cluster.ranges) expect(descriptor.replicas).toHaveLength(copies)
    }),
    { numRuns: Math.ceil(numRuns / 2) },
  )
})

test.each([[[1]], [[1, 2, 3]]])('sixteen processes on each of the machines %j share the work', (machines) => {
  const cluster = new ClusterModel(machines.map(() => ''))
  for (let i = 0; i < 96; i++) cluster.addRange(machines, { load: 1_000, bytes: 1 << 20 })
  for (const machine of machines) for (let i = 1; i < 16; i++) cluster.addNode('', 0).machine = machine
  settle(cluster)
  expectEvenReplicas(cluster)
  for (const { nodeId } of cluster.nodes)
    expect(Math.abs(cluster.leadersOf(nodeId) - 6 / machines.length)).toBeLessThanOrEqual(1)
})

test('cold ranges merge as far as possible, moving replicas if needed', async () => {
  await fc.assert(
    fc.property(shape, (drawn) => {
      const cluster = build({ ...drawn, racks: 1, loads: drawn.loads.map(() => 0) }, { mergeCooldownMs: 10_000 })
      // Merged ranges cool down before they merge again.
      for (let left = 0; left !== cluster.ranges.length; cluster.nowMs += 10_000) {
        left = cluster.ranges.length
        settle(cluster, 1500)
      }
      const bytes = drawn.ranges * (1 << 20)
      const { rangeMergeBytes } = cluster.settings
      // At least one of any two neighbours is too large to merge.
      expect(cluster.ranges.length).toBeLessThanOrEqual(2 * Math.floor(bytes / rangeMergeBytes) + 1)
      expect(cluster.step()).toEqual([])
    }),
    { numRuns: Math.ceil(numRuns / 4) },
  )
})

test('losing a rack takes one move per lost replica and keeps ranges diverse', () => {
  const random = new SeededRandom(3)
  const cluster = new ClusterModel(Array.from({ length: 20 }, (_, i) => `rack=${i % 5}`))
  for (let i = 0; i < 400; i++) {
    const first = random.below(5)
    const racks = [first, (first + 1 + random.below(2)) % 5, (first + 3 + random.below(2)) % 5]
    cluster.addRange(
      racks.map((rack) => 1 + rack + 5 * random.below(4)),
      { load: 10, bytes: (1 + random.below(64)) << 20 },
    )
  }
  settle(cluster)
  const rack = cluster.nodes.filter(({ locality }) => locality === 'rack=2').map(({ nodeId }) => nodeId)
  const lost = rack.reduce((sum, nodeId) => sum + cluster.replicasOf(nodeId), 0)
  cluster.setUp(rack, false)
  cluster.nowMs += cluster.settings.deadAfterMs
  const before = cluster.done.get('replace-replica') ?? 0
  settle(cluster)
  expect(lost).toBeGreaterThan(200)
  expect((cluster.done.get('replace-replica') ?? 0) - before).toBeLessThanOrEqual(lost * 1.1)
  for (const { descriptor } of cluster.ranges) {
    const used = new Set(descriptor.replicas.map(({ nodeId }) => cluster.node(nodeId).locality))
    expect(used.size).toBe(3)
    expect(used).not.toContain('rack=2')
  }
})

test('zipfian load is balanced, apart from hot ranges, and stays stable for a minute', () => {
  const random = new SeededRandom(5)
  const cluster = new ClusterModel(
    Array.from({ length: 12 }, () => ''),
    { splitLoadPerSec: 1e9 },
  ).addBottleneck('cpu')
  for (let rank = 1; rank <= 1200; rank++) {
    const first = random.below(12)
    const places = [first, first + 1 + random.below(5), first + 6 + random.below(6)]
    cluster.addRange(
      places.map((at) => 1 + (at % 12)),
      { load: 20_000 / rank, bytes: 8 << 20 },
    )
  }
  settle(cluster)
  const { leading, ranges, sizes } = new ProjectedCluster(cluster.state())
  const { balanceTolerance, balanceLoadMinPerSec } = cluster.settings
  const band = loadBand(ranges, sizes, balanceTolerance, balanceLoadMinPerSec)
  for (const node of leading) {
    const largest = Math.max(...ranges.filter(({ leader }) => leader === node).map(({ load }) => load))
    expect(isOutside(band, movableLoad(band, node.load, largest)), `${node.load} beside ${largest}`).toBe(false)
  }
  expect(band.hotRanges.size).toBeGreaterThan(0)
  for (const { rangeId } of band.hotRanges) {
    expect(explainRange(cluster.state(), rangeId).map(({ code }) => code)).toContain('hot-range')
  }
  for (let second = 0; second < 60; second++) expect(cluster.step()).toEqual([])
})

test('16 uneven ranges on three nodes are balanced, and noise causes few moves', () => {
  const random = new SeededRandom(7)
  let moved = 0
  for (let run = 0; run < 100; run++) {
    const cluster = new ClusterModel(['', '', ''], { splitLoadPerSec: 1e9 }).addBottleneck('cpu')
    // Three eighths of the load is uniform, and the rest zipfian.
    const loads: number[] = Array(16).fill(100)
    for (let rank = 1; rank <= 3000; rank++) loads[random.below(16)]! += 320 / rank
    for (const load of loads) {
      const first = random.below(3)
      cluster.addRange(
        [0, 1, 2].map((place) => 1 + ((first + place) % 3)),
        { load },
      )
    }
    settle(cluster)
    const even = loads.reduce((sum, load) => sum + load) / 3
    for (const { nodeId } of cluster.nodes) {
      expect(Math.abs(cluster.loadOf(nodeId) / even - 1), `${loads}`).toBeLessThanOrEqual(0.1)
    }
    cluster.observed = (load) => load * (1 + 0.02 * (random.below(2001) / 1000 - 1))
    for (let second = 0; second < 60; second++) moved += cluster.step().length
  }
  expect(moved).toBeLessThan(20)
})

test('a flapping node causes leadership transfers but no replica moves', () => {
  const cluster = new ClusterModel(Array.from({ length: 6 }, () => ''))
  for (let i = 0; i < 120; i++) {
    cluster.addRange(
      [0, 1, 2].map((place) => 1 + ((i + place * (1 + (i % 2))) % 6)),
      { load: 100 },
    )
  }
  settle(cluster)
  for (let second = 0; second < 300; second++) {
    if (second % 40 === 0) cluster.setUp([3], false)
    if (second % 40 === 20) cluster.setUp([3], true)
    for (const { operator } of cluster.step()) expect(operator.kind).toBe('transfer-leader')
  }
})

test('the system range grows and shrinks with the cluster, and then nothing moves', () => {
  const cluster = new ClusterModel([''])
  const system = cluster.addRange([1], { bytes: 1 << 20 })
  system.descriptor = { ...system.descriptor, rangeId: 1, start: '' }
  for (let i = 0; i < 12; i++) cluster.addRange([1], { bytes: 1 << 20 })
  const voters = (): number => {
    // New nodes are not given leaderships at once.
    cluster.nowMs += cluster.settings.leaderGraceMs
    settle(cluster)
    for (let second = 0; second < 30; second++) expect(cluster.step()).toEqual([])
    return system.descriptor.replicas.length
  }
  const counts = [voters()]
  while (cluster.nodes.length < 8) {
    cluster.addNode('')
    counts.push(voters())
  }
  expect(counts).toEqual([1, 1, 3, 3, 5, 5, 5, 5])
  for (const left of [5, 5, 5, 3]) {
    const going = system.leader
    cluster.node(going).membership = 'decommissioning'
    expect(voters()).toBe(left)
    expect(cluster.replicasOf(going)).toBe(0)
  }
})
