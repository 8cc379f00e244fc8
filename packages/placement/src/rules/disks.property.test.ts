import { SeededRandom } from '@cordillera/base'
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import type { Decision } from './operator.js'
import { ProjectedCluster } from './projected-cluster.js'
import { ClusterModel } from './testing/cluster-model.js'

const numRuns = Number(process.env.CORDILLERA_RUNS ?? 15)
const RANGE_BYTES = 32 << 20

/** Sizes are in ranges of `RANGE_BYTES`. */
const diskOf = (size: number, foreign = 0) => ({
  capacityBytes: size * RANGE_BYTES,
  foreignBytes: foreign * RANGE_BYTES,
})

type Draw = (index: number) => Parameters<ClusterModel['addRange']>[1]

/** Each range is on three consecutive nodes. */
function withDisks(sizes: readonly number[], ranges: number, draw: Draw = () => ({}), racks = 1): ClusterModel {
  const cluster = new ClusterModel(sizes.map((_, i) => `rack=${i % racks}`))
  for (const [i, size] of sizes.entries()) cluster.nodes[i]!.disk = diskOf(size)
  for (let i = 0; i < ranges; i++)
    cluster.addRange(
      [0, 1, 2].map((at) => 1 + ((i + at) % sizes.length)),
      draw(i),
    )
  return cluster
}

function run(cluster: ClusterModel, seconds: number): Decision[] {
  return Array.from({ length: seconds }, () => cluster.step()).flat()
}

/**
 * Runs until nothing has moved for longer than space takes to come back. Returns the replica moves.
 */
function settle(cluster: ClusterModel): Decision[] {
  const all: Decision[] = []
  for (let made = run(cluster, 130); made.length > 0; made = run(cluster, 130)) {
    all.push(...made)
    expect(all.length).toBeLessThan(8 * cluster.ranges.length + 20)
  }
  return copies(all)
}

const copies = (decisions: Decision[]) => decisions.filter(({ operator }) => operator.kind === 'replace-replica')
const movesTo = (nodeId: number, moves: Decision[]) =>
  moves.filter(({ operator }) => 'to' in operator && operator.to === nodeId)
const movesFrom = (nodeId: number, moves: Decision[]) =>
  moves.filter(({ operator }) => 'from' in operator && operator.from === nodeId)

test.each([1, 3])('a small disk sheds just enough, and gets nothing back (compression %d)', (compression) => {
  const cluster = withDisks([63 / compression, 500, 500, 500], 80, () => ({ compression }))
  const moves = settle(cluster)
  expect([movesFrom(1, moves).length, moves[0]!.code]).toEqual([moves.length, 'disk-space'])
  expect(cluster.fillOf(1)).toBeCloseTo(0.79, 1)
})

test('a tight disk gets nothing back until the space of its departed replicas no longer counts twice', () => {
  const cluster = withDisks([200, 500, 500, 500], 80)
  cluster.node(1).disk = diskOf(200, 140)
  expect(movesFrom(1, copies(run(cluster, 50))).length).toBeGreaterThan(5)
  // The room grows from 60 ranges to 79, so that a few of them fit again.
  cluster.node(1).disk = diskOf(200, 121)
  expect(movesTo(1, copies(run(cluster, 65)))).toEqual([])
  expect(movesTo(1, settle(cluster))).not.toEqual([])
})

test('a disk sheds although it is so full that its node is unhealthy', () => {
  const cluster = withDisks([60, 500, 500, 500], 80)
  expect(cluster.state().nodes[0]!.isUnhealthy).toBe(true)
  settle(cluster)
  expect(cluster.fillOf(1)).toBeLessThan(0.83)
})

test('a disk sheds during a pause, also the ranges that it leads', () => {
  const cluster = withDisks([63, 500, 500, 500], 80)
  Object.assign(cluster.settings, { pausedForMs: 1 })
  for (const range of cluster.ranges) if (range.descriptor.replicas.some(({ nodeId }) => nodeId === 1)) range.leader = 1
  expect(settle(cluster).map(({ code }) => code)).toEqual(Array(9).fill('disk-space'))
})

/** The sizes of the ranges that leave node 1, whose disk is 97 % full, for lack of space. */
function shedSizes(sizes: readonly number[]): number[] {
  const cluster = withDisks(Array(5).fill(500), 0)
  const ranges = sizes.map((bytes) => cluster.addRange([2, 1, 3], { bytes }))
  for (const bytes of sizes) cluster.addRange([2, 3, 4], { bytes })
  cluster.nodes[0]!.disk = diskOf(cluster.bytesOn(1) / 0.97 / RANGE_BYTES)
  // A pause leaves only the moves that cannot wait.
  Object.assign(cluster.settings, { pausedForMs: 1 })
  const moves = settle(cluster)
  expect(cluster.fillOf(1)).toBeLessThan(0.9)
  return moves.map(({ operator }) => ranges.find(({ descriptor }) => descriptor.rangeId === operator.rangeId)!.bytes)
}

test('a full disk sheds its largest ranges, and no tiny one while those wait for their turn', () => {
  const sizes = [20_000, 4 << 20, 48 << 20].flatMap((bytes) => Array<number>(60).fill(bytes))
  expect(new Set(shedSizes(sizes))).toEqual(new Set([48 << 20]))
})

test('a full disk sheds a smaller range if the largest would take it far below its target', () => {
  expect(shedSizes([60 << 20, 20 << 20, 10 << 20])).toEqual([20 << 20])
})

test('a full disk that holds only tiny ranges sheds those', () => {
  expect(shedSizes(Array(100).fill(500_000)).length).toBeLessThan(25)
})

test('a small disk that joins is filled to about three quarters', () => {
  const cluster = withDisks([500, 500, 500], 80)
  cluster.addNode('rack=0').disk = diskOf(30)
  expect(movesFrom(4, settle(cluster))).toEqual([])
  expect(cluster.fillOf(4)).toBeGreaterThan(0.65)
  expect(cluster.fillOf(4)).toBeLessThan(0.8)
})

test('a large disk attracts no more than an equal share', () => {
  const cluster = withDisks([200, 200, 200], 80)
  cluster.addNode('rack=0').disk = diskOf(20_000)
  settle(cluster)
  expect(cluster.replicasOf(4)).toBeLessThanOrEqual(60)
})

test.each([0.5, 0.71, 0.75, 0.79, 0.85, 0.95, 0.99])(
  'a node that joins disks with a fill of %d gets its share',
  (fill) => {
    const cluster = withDisks(Array(3).fill(120 / fill), 120)
    cluster.addNode('rack=0').disk = diskOf(120 / fill)
    const moves = settle(cluster)
    expect(movesTo(4, moves)).toHaveLength(moves.length)
    expect(cluster.bytesOn(4) / (90 * RANGE_BYTES)).toBeGreaterThanOrEqual(0.89)
  },
)

test('data is even, although most ranges are empty', () => {
  // Halves of a split stay on their nodes, so the large ranges start together.
  const cluster = withDisks(Array(12).fill(1_000), 1_000, () => ({ bytes: 0 }))
  for (let i = 0; i < 100; i++) cluster.addRange([1, 2, 3], { bytes: (32 + (i % 32)) << 20 })
  cluster.settle()
  const bytes = cluster.nodes.map(({ nodeId }) => cluster.bytesOn(nodeId))
  expect(Math.max(...bytes) / Math.min(...bytes)).toBeLessThan(1.3)
})

test.each([0, 0.001, 0.1])('space counts after compression, at a tolerance of %d', (balanceTolerance) => {
  const cluster = withDisks(Array(6).fill(1_000), 0)
  Object.assign(cluster.settings, { balanceTolerance })
  for (let i = 0; i < 60; i++) cluster.addRange([1, 2, 3], { compression: 4 })
  for (let i = 0; i < 60; i++) cluster.addRange([4, 5, 6])
  cluster.settle()
  const bytes = cluster.nodes.map(({ nodeId }) => cluster.bytesOn(nodeId))
  expect(Math.max(...bytes) / Math.min(...bytes)).toBeLessThan(1.3)
})

test('a nearly empty cluster moves nothing for its data', () => {
  const cluster = withDisks(Array(6).fill(1_000), 12, (i) => ({ bytes: i === 0 ? 30 << 20 : 0 }))
  expect(settle(cluster)).toEqual([])
})

test.each([6, 12])('replacing one of %i machines copies little more than its replicas', (nodes) => {
  const cluster = withDisks(Array(nodes).fill(1_000), 50 * nodes)
  const held = cluster.replicasOf(nodes)
  cluster.addNode('rack=0').disk = diskOf(1_000)
  cluster.node(nodes).membership = 'decommissioning'
  cluster.settle()
  expect(cluster.replicasOf(nodes)).toBe(0)
  expect(cluster.done.get('replace-replica')! / held).toBeLessThanOrEqual(1.2)
})

test('nodes on one full disk shed nothing, and a new one still gets its share', () => {
  const cluster = withDisks([0, 0, 0, 0], 80)
  const disk = diskOf(270)
  for (const node of cluster.nodes) node.disk = disk
  expect(settle(cluster)).toEqual([])
  cluster.addNode('rack=0').disk = disk
  expect(settle(cluster).filter(({ code }) => code === 'disk-space')).toEqual([])
  expect(cluster.replicasOf(5)).toBeGreaterThanOrEqual(44)
})

test('siblings fill their disk together, and shed to other machines', () => {
  const cluster = withDisks([500, 500, 500, 500], 80)
  cluster.addNode('rack=0', 0).machine = 1
  settle(cluster)
  expect(cluster.replicasOf(5)).toBeGreaterThan(30)
  cluster.node(1).disk = diskOf(63)
  settle(cluster)
  expect(cluster.fillOf(1)).toBeLessThan(0.83)
  expect(cluster.fillOf(1)).toBeGreaterThan(0.7)
})

test("other programs' files make a disk shed only when the ranges lack room", () => {
  const cluster = withDisks([5_000, 5_000, 5_000, 5_000], 80)
  cluster.node(1).disk = diskOf(5_000, 4_800)
  expect(settle(cluster)).toEqual([])
  cluster.node(1).disk = diskOf(5_000, 4_935)
  const moves = settle(cluster)
  expect(movesFrom(1, moves)).toHaveLength(moves.length)
  // 65 ranges would fill it, and it had 60.
  expect(cluster.replicasOf(1)).toBeGreaterThanOrEqual(48)
  expect(cluster.replicasOf(1)).toBeLessThanOrEqual(53)
})

test('a repair prefers a disk with room, but uses a full one if it must', () => {
  const repairsToLast = (cluster: ClusterModel): number => {
    cluster.setUp([1], false)
    cluster.nowMs += cluster.settings.deadAfterMs
    const moves = settle(cluster)
    expect(cluster.replicasOf(1)).toBe(0)
    return movesTo(cluster.nodes.length, moves).length
  }
  expect(repairsToLast(withDisks([500, 500, 500, 500, 56], 80))).toBe(0)
  expect(repairsToLast(withDisks([500, 500, 500, 85], 80))).toBe(20)
})

const shape = fc.record({
  sizes: fc.array(fc.integer({ min: 15, max: 120 }), { minLength: 4, maxLength: 7 }),
  ranges: fc.integer({ min: 5, max: 50 }),
  racks: fc.integer({ min: 1, max: 3 }),
  seed: fc.integer(),
})

/** Ranges are empty, tiny or large, and compress differently. */
function drawCluster(
  { sizes, ranges, racks, seed }: typeof shape extends fc.Arbitrary<infer T> ? T : never,
  loadMax: number,
) {
  const random = new SeededRandom(seed)
  const draw = () => ({
    bytes: random.below(64) << [0, 10, 20, 20][random.below(4)]!,
    compression: [0.7, 1, 3][random.below(3)]!,
    load: random.below(loadMax + 1),
  })
  const cluster = withDisks(sizes, ranges, draw, racks)
  for (const node of cluster.nodes) {
    const held = Math.ceil(cluster.bytesOn(node.nodeId) / RANGE_BYTES)
    const size = Math.max(held, sizes[node.nodeId - 1]!)
    node.disk = diskOf(size, random.below(2) * random.below(size - held + 1))
  }
  return { cluster, random }
}

test('any mix of disks, racks, sizes and loads settles, and noise in the free space sheds little', async () => {
  await fc.assert(
    fc.property(shape, (drawn) => {
      const { cluster, random } = drawCluster(drawn, 200)
      settle(cluster)
      cluster.diskNoise = () => random.below(20) / 1_000
      const moves = copies(run(cluster, 300)).map(({ operator }) => JSON.stringify({ ...operator, replicaId: 0 }))
      expect(new Set(moves).size, 'no move is repeated').toBe(moves.length)
      expect(moves.length).toBeLessThanOrEqual(drawn.ranges)
    }),
    { numRuns },
  )
})

test('every cost is finite, and an empty node with room always receives', async () => {
  await fc.assert(
    fc.property(shape, (drawn) => {
      const { cluster } = drawCluster({ ...drawn, racks: 1 }, 200)
      const added = cluster.addNode('rack=0')
      added.disk = diskOf(500)
      const { ranges, receivers, balanceTargets } = new ProjectedCluster(cluster.state())
      for (const range of ranges) {
        const gains = receivers.map((to) => balanceTargets.gainOfMove(range, range.voters[0]!, to))
        expect(gains.filter((gain) => !Number.isFinite(gain))).toEqual([])
      }
      settle(cluster)
      expect(cluster.replicasOf(added.nodeId)).toBeGreaterThan(0)
    }),
    { numRuns },
  )
})

test('once the rules converge, no single move would relieve a disk that is too full', async () => {
  await fc.assert(
    fc.property(shape, (drawn) => {
      const { cluster } = drawCluster({ ...drawn, racks: 1 }, 0)
      settle(cluster)
      const freeOf = (nodeId: number) =>
        Math.max(0, 1 - cluster.fillOf(nodeId)) * cluster.node(nodeId).disk!.capacityBytes
      const fillWith = (nodeId: number, bytes: number) =>
        (cluster.bytesOn(nodeId) + bytes) / (cluster.bytesOn(nodeId) + freeOf(nodeId))
      for (const { descriptor, bytes, compression } of cluster.ranges) {
        const [diskBytes, holders] = [bytes / compression, descriptor.replicas.map(({ nodeId }) => nodeId)]
        if (diskBytes < 1 << 20 || holders.every((nodeId) => fillWith(nodeId, 0) < 0.9)) continue
        const roomy = cluster.nodes.filter(
          ({ nodeId }) => !holders.includes(nodeId) && fillWith(nodeId, diskBytes) < 0.6,
        )
        expect(roomy).toEqual([])
      }
    }),
    { numRuns },
  )
})
