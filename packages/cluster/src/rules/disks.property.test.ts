import { type NodeId, SeededRandom } from '@cordillera/base'
import fc from 'fast-check'
import { expect, test } from 'vitest'
import type { ClusterPicture } from './cluster-picture.js'
import { decide } from './decide.js'
import type { Decision } from './operator.js'
import { VirtualCluster } from './testing/virtual-cluster.js'

const numRuns = Number(process.env.CORDILLERA_RUNS ?? 15)
const RANGE_BYTES = 32 << 20
const RETURN_MS = 60_000
const RELEASE_MS = 120_000

/** A cluster whose disks compress, and free a replica's space a minute after it has left. */
class World {
  readonly cluster: VirtualCluster
  /** By disk, in units of an uncompressed range. */
  sizes: number[]
  readonly foreign: number[] = []
  diskOf = (nodeId: NodeId): number => nodeId - 1
  compression = 1
  noise = (): number => 0
  pausedForMs = 0
  readonly #left: { nodeId: NodeId; bytes: number; atMs: number }[] = []

  constructor(sizes: number[], ranges: number, { racks = 1, draw = (_: number) => ({ bytes: RANGE_BYTES }) } = {}) {
    this.sizes = sizes
    this.cluster = new VirtualCluster(sizes.map((_, i) => `rack=${i % racks}`))
    for (let i = 0; i < ranges; i++)
      this.cluster.addRange(
        [0, 1, 2].map((at) => 1 + ((i + at) % sizes.length)),
        draw(i),
      )
  }

  run(seconds: number): Decision[] {
    const { cluster } = this
    return Array.from({ length: seconds }, () => {
      const before = cluster.ranges.map(({ descriptor }) => descriptor.replicas)
      return cluster.step((picture) => {
        for (const [at, { descriptor, bytes }] of picture.ranges.entries()) {
          const gone = before[at]!.filter(({ nodeId }) => descriptor.replicas.every((one) => one.nodeId !== nodeId))
          for (const { nodeId } of gone) this.#left.push({ nodeId, bytes, atMs: cluster.nowMs })
        }
        return decide(this.#withDisks(picture))
      })
    }).flat()
  }

  /** Runs until nothing has moved for longer than space takes to come back. */
  settle(): Decision[] {
    const all: Decision[] = []
    for (let made = this.run(130); made.length > 0; made = this.run(130)) {
      all.push(...made)
      expect(all.length).toBeLessThan(8 * this.cluster.ranges.length + 20)
    }
    return all
  }

  fillOf(nodeId: NodeId): number {
    const disk = this.diskOf(nodeId)
    let bytes = 0
    for (const range of this.cluster.ranges)
      for (const place of range.descriptor.replicas) if (this.diskOf(place.nodeId) === disk) bytes += range.bytes
    bytes += this.#leftBytes((id) => this.diskOf(id) === disk, RETURN_MS)
    return (bytes / this.compression / RANGE_BYTES + (this.foreign[disk] ?? 0)) / this.sizes[disk]!
  }

  #leftBytes(matches: (nodeId: NodeId) => boolean, withinMs: number): number {
    const recent = this.#left.filter(({ nodeId, atMs }) => matches(nodeId) && this.cluster.nowMs - atMs < withinMs)
    return recent.reduce((sum, { bytes }) => sum + bytes, 0)
  }

  #withDisks(picture: ClusterPicture): ClusterPicture {
    const nodes = picture.nodes.map((node) => {
      const capacityBytes = this.sizes[this.diskOf(node.nodeId)]! * RANGE_BYTES
      const freeBytes = capacityBytes * Math.max(0, 1 - this.fillOf(node.nodeId) - this.noise())
      const releasedBytes = this.#leftBytes((id) => id === node.nodeId, RELEASE_MS)
      return { ...node, disk: { capacityBytes, freeBytes }, releasedBytes }
    })
    return { ...picture, nodes, settings: { ...picture.settings, pausedForMs: this.pausedForMs } }
  }
}

const copies = (decisions: Decision[]) => decisions.filter(({ operator }) => operator.kind === 'replace-replica')

test.each([1, 3])('a small disk sheds just enough, and gets nothing back (compression %d)', (compression) => {
  const world = new World([63 / compression, 500, 500, 500], 80)
  world.compression = compression
  const moves = copies(world.settle())
  expect(moves.map(({ code }) => code)).toEqual(Array(10).fill('disk-space'))
  expect(world.fillOf(1)).toBeCloseTo(0.79, 1)
})

test('a disk sheds during a pause, also the ranges that it leads', () => {
  const world = new World([63, 500, 500, 500], 80)
  world.pausedForMs = 1
  for (const range of world.cluster.ranges)
    if (range.descriptor.replicas.some(({ nodeId }) => nodeId === 1)) range.leader = 1
  expect(world.settle()).toHaveLength(10)
})

test('a small disk that joins is filled only until it is tight', () => {
  const world = new World([500, 500, 500], 80)
  world.sizes.push(30)
  world.cluster.addNode('rack=0')
  expect(copies(world.settle()).filter(({ operator }) => 'from' in operator && operator.from === 4)).toEqual([])
  expect(world.fillOf(4)).toBeGreaterThan(0.6)
  expect(world.fillOf(4)).toBeLessThanOrEqual(0.7)
})

test('nodes on one full disk shed nothing, and a new one still gets its share', () => {
  const world = new World([0, 0, 0, 0], 80)
  Object.assign(world, { sizes: [270], diskOf: () => 0 })
  expect(world.settle()).toEqual([])
  world.cluster.addNode('rack=0')
  expect(world.settle().filter(({ code }) => code === 'disk-space')).toEqual([])
  expect(world.cluster.replicasOf(5)).toBeGreaterThanOrEqual(44)
})

test('siblings fill their disk together, and shed to other machines', () => {
  const world = new World([63, 500, 500, 500], 80)
  world.cluster.addNode('rack=0', 0).machine = 1
  world.diskOf = (nodeId) => (nodeId - 1) % 4
  world.sizes[0] = 500
  world.settle()
  expect(world.cluster.replicasOf(5)).toBeGreaterThan(30)
  world.sizes[0] = 63
  world.settle()
  expect(world.fillOf(1)).toBeLessThanOrEqual(0.8)
  expect(world.fillOf(1)).toBeGreaterThan(0.75)
})

test("other programs' files make a disk shed only when the ranges lack room", () => {
  const world = new World([5_000, 5_000, 5_000, 5_000], 80)
  world.foreign[0] = 4_800
  expect(world.settle()).toEqual([])
  world.foreign[0] = 4_935
  expect(copies(world.settle())).toHaveLength(8)
})

test('a repair prefers a disk with room, but uses an overfull one if it must', () => {
  for (const [sizes, added] of [
    [[500, 500, 500, 500, 56], 0],
    [[500, 500, 500, 100], 20],
  ] as const) {
    const world = new World([...sizes], 80)
    const small = sizes.length
    world.foreign[3] = added === 0 ? 0 : 28
    world.cluster.setUp([1], false)
    world.cluster.nowMs += world.cluster.settings.deadAfterMs
    const toSmall = copies(world.settle()).filter(({ operator }) => 'to' in operator && operator.to === small)
    expect(world.cluster.replicasOf(1)).toBe(0)
    expect(toSmall).toHaveLength(added)
  }
})

test('any mix of disks, racks, sizes and loads settles, and noise in the free space sheds little', () => {
  const shape = fc.record({
    sizes: fc.array(fc.integer({ min: 15, max: 120 }), { minLength: 4, maxLength: 7 }),
    ranges: fc.integer({ min: 5, max: 50 }),
    racks: fc.integer({ min: 1, max: 3 }),
    compression: fc.constantFrom(0.7, 1, 3),
    seed: fc.integer(),
  })
  fc.assert(
    fc.property(shape, ({ sizes, ranges, racks, compression, seed }) => {
      const random = new SeededRandom(seed)
      const draw = () => ({ bytes: random.below(64) << 20, load: random.below(200) })
      const world = new World(sizes, ranges, { racks, draw })
      world.compression = compression
      for (const [at, size] of sizes.entries()) world.foreign[at] = random.below(2) * random.below(size)
      world.settle()
      world.noise = () => random.below(20) / 1_000
      const moves = copies(world.run(300)).map(({ operator }) => JSON.stringify({ ...operator, replicaId: 0 }))
      expect(new Set(moves).size, 'no move is repeated').toBe(moves.length)
      expect(moves.length).toBeLessThanOrEqual(ranges)
    }),
    { numRuns },
  )
})
