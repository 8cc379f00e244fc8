import { setImmediate as turn } from 'node:timers/promises'
import { ManualClock } from '@cordillera/base/testing'
import { type Descriptor, decodeDescriptor } from '@cordillera/ranges'
import { RangeDescriptorCache, RpcEndpoint } from '@cordillera/rpc'
import { expect, it } from 'vitest'
import type { NodeContext } from './node-context.js'
import { RangeFinder } from './range-finder.js'

it('reports cached ranges that overlap the spans, and rejects malformed or unsorted spans', async () => {
  const bounds = ['', 'c', 'g', 'm', 't']
  const cached = bounds.map((start, i): Descriptor => {
    return { rangeId: i + 1, start, end: bounds[i + 1] ?? null, epoch: { version: 1, confVersion: 1 }, replicas: [] }
  })
  const rpc = new RpcEndpoint(1, { isUp: () => false, callRpc: () => expect.unreachable() })
  new RangeFinder({ rpc, router: { descriptors: () => cached } } as unknown as NodeContext)
  const spans = [
    { start: 'b', end: 'c' },
    { start: 'l', end: 'n' },
  ]
  const reported = (await rpc.onRpc(2, 'cached-ranges', spans)) as Uint8Array[]
  expect(reported.map((bytes) => decodeDescriptor(bytes).rangeId)).toEqual([1, 3, 4])
  for (const bad of [[...spans].reverse(), [{ start: 'b', end: 'a' }], 'b', [{ end: null }]]) {
    await expect(rpc.onRpc(2, 'cached-ranges', bad)).rejects.toMatchObject({ code: 'BAD_REQUEST' })
  }
})

const keyOf = (rangeId: number): string => String(rangeId).padStart(5, '0')

function rangeOn(rangeId: number, nodes: readonly number[], confVersion = 1): Descriptor {
  const replicas = nodes.map((nodeId) => ({ replicaId: nodeId, nodeId, type: 'voter' as const }))
  return { rangeId, start: keyOf(rangeId), end: keyOf(rangeId + 1), epoch: { version: 1, confVersion }, replicas }
}

/** Node 1 is the gateway, and holds nothing. */
function tenNodes() {
  const clock = new ManualClock()
  const ids = Array.from({ length: 10 }, (_, i) => i + 1)
  const cost = { calls: 0, descriptors: 0 }
  const hung = new Set<number>()
  const callRpc = (to: number, name: string, body: unknown): Promise<unknown> => {
    cost.calls++
    return hung.has(to) ? new Promise(() => {}) : nodes[to - 1]!.rpc.onRpc(1, name, body)
  }
  function start(nodeId: number, incarnation = 1) {
    const cache = new RangeDescriptorCache()
    const held = new Map<number, { descriptor: Descriptor }>()
    const rpc = new RpcEndpoint(nodeId, { isUp: () => true, callRpc })
    const learn = (descriptors: Descriptor[]): void => {
      cost.descriptors += descriptors.length
      for (const descriptor of descriptors) cache.tryLearn(descriptor)
    }
    const finder = new RangeFinder({
      rpc,
      clock,
      identity: { incarnation },
      nodes: () => ids,
      replicas: {
        replica: (rangeId: number) => held.get(rangeId),
        replicas: () => held.values(),
        quarantine: { damaged: new Set() },
      },
      router: { descriptors: () => cache.all(), descriptorOf: (id: number) => cache.get(id), leaderOf: () => 0, learn },
    } as unknown as NodeContext)
    return { rpc, cache, held, finder }
  }
  const nodes = ids.map((nodeId) => start(nodeId))
  const place = (descriptor: Descriptor, on = descriptor.replicas.map(({ nodeId }) => nodeId), leader = on[0]) => {
    for (const nodeId of on) {
      const core = { role: nodeId === leader ? 'leader' : 'follower' }
      const replica = { descriptor, replicaId: nodeId, isMember: true, core }
      nodes[nodeId - 1]!.held.set(descriptor.rangeId, replica)
      nodes[nodeId - 1]!.finder.changes.isOutdated = true
    }
  }
  const costOf = async (work: () => Promise<unknown>) => {
    clock.advance(1_000)
    Object.assign(cost, { calls: 0, descriptors: 0 })
    await work()
    return cost
  }
  const restartEmpty = (nodeId: number) => nodes.splice(nodeId - 1, 1, start(nodeId, 2))
  return { ...nodes[0]!, clock, hung, place, costOf, restartEmpty }
}

it('fetches all descriptors in pages, and later only those that changed', async () => {
  const { finder, cache, place, costOf, restartEmpty } = tenNodes()
  const rangeIds = Array.from({ length: 2_500 }, (_, i) => i + 1)
  for (const rangeId of rangeIds) place(rangeOn(rangeId, [2]))
  const lookUpAll = () => Promise.all(rangeIds.map((rangeId) => finder.lookUp(keyOf(rangeId))))
  expect(await costOf(lookUpAll)).toEqual({ calls: 9 + 2, descriptors: 2_500 })
  expect(cache.all()).toHaveLength(2_500)
  place(rangeOn(7, [2], 2))
  expect(await costOf(() => Promise.all([finder.refresh(), finder.refresh()]))).toEqual({ calls: 9, descriptors: 1 })
  restartEmpty(2)
  place(rangeOn(7, [2], 3))
  expect(await costOf(() => finder.refresh())).toEqual({ calls: 9, descriptors: 1 })
})

it('finds a lost range after all its replicas have moved, and the other moved ranges with it', async () => {
  const { finder, cache, place } = tenNodes()
  const moved = [7, 8, 9].map((rangeId) => rangeOn(rangeId, [5, 6, rangeId], 9))
  for (const descriptor of moved) {
    cache.tryLearn(rangeOn(descriptor.rangeId, [2, 3, 4]))
    place(descriptor)
  }
  finder.onLost(7)
  await turn()
  expect(cache.all()).toEqual(moved)
})

it("asks only a range's known nodes while one of them leads it", async () => {
  const { finder, cache, place, costOf } = tenNodes()
  const moved = rangeOn(7, [3, 4, 5], 4)
  cache.tryLearn(rangeOn(7, [2, 3, 4]))
  place(moved)
  for (const work of [() => finder.lookUp(keyOf(7)), () => finder.newest(7), () => finder.findHolder(keyOf(7))]) {
    expect((await costOf(work)).calls).toBe(3)
    expect(cache.get(7)).toEqual(moved)
  }
})

it.each([
  ['a deposed leader', [2], 2],
  ['a quorum without a leader', [2, 3], 0],
])('does not take the word of %s that missed a move', async (_, left, leader) => {
  const { finder, cache, place } = tenNodes()
  const [old, moved] = [rangeOn(7, [2, 3, 4]), rangeOn(7, [5, 6, 7], 9)]
  cache.tryLearn(old)
  place(old, left, leader)
  place(moved)
  expect(await finder.newest(7)).toEqual(moved)
})

it('finds a moved range while one of its former nodes hangs', async () => {
  const { finder, cache, place, clock, hung } = tenNodes()
  const moved = rangeOn(7, [5, 6, 7], 9)
  cache.tryLearn(rangeOn(7, [2, 3, 4]))
  place(moved)
  hung.add(2)
  finder.onLost(7)
  clock.advance(500)
  await turn()
  expect(cache.get(7)).toEqual(moved)
})

it('says that a range does not exist only if it knows the ranges of all keys', async () => {
  const { finder, place, clock } = tenNodes()
  place({ ...rangeOn(7, [2, 3, 4]), start: '' })
  await expect(finder.require(9)).rejects.toMatchObject({ code: 'UNAVAILABLE' })
  place({ ...rangeOn(8, [5, 6, 7]), end: null })
  clock.advance(1_000)
  await expect(finder.require(9)).rejects.toMatchObject({ code: 'NOT_FOUND' })
})
