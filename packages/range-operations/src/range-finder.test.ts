import { setImmediate as turn } from 'node:timers/promises'
import { ManualClock } from '@cordillera/base'
import { type Descriptor, decodeDescriptor } from '@cordillera/ranges'
import { Calls } from '@cordillera/rpc'
import { expect, it, vi } from 'vitest'
import type { NodeContext } from './node-context.js'
import { RangeFinder } from './range-finder.js'

it('reports cached ranges that overlap the spans, and rejects malformed or unsorted spans', async () => {
  const bounds = ['', 'c', 'g', 'm', 't']
  const cached = bounds.map((start, i): Descriptor => {
    return { rangeId: i + 1, start, end: bounds[i + 1] ?? null, epoch: { version: 1, confVersion: 1 }, replicas: [] }
  })
  const calls = new Calls(1, { isUp: () => false, ask: () => expect.unreachable() })
  new RangeFinder({ calls, router: { descriptors: () => cached } } as unknown as NodeContext)
  const spans = [
    { start: 'b', end: 'c' },
    { start: 'l', end: 'n' },
  ]
  const reported = (await calls.onAsk(2, 'cached-ranges', spans)) as Uint8Array[]
  expect(reported.map((bytes) => decodeDescriptor(bytes).rangeId)).toEqual([1, 3, 4])
  for (const bad of [[...spans].reverse(), [{ start: 'b', end: 'a' }], 'b', [{ end: null }]]) {
    await expect(calls.onAsk(2, 'cached-ranges', bad)).rejects.toMatchObject({ code: 'BAD_REQUEST' })
  }
})

it('finds a lost range on a node that its cached descriptor does not name', async () => {
  const [cached, moved] = [2, 3].map((id): Descriptor => {
    const replicas = [{ replicaId: id, nodeId: id, type: 'voter' as const }]
    return { rangeId: 7, start: 'a', end: null, epoch: { version: 1, confVersion: id }, replicas }
  })
  const tryAsk = async (node: number, { name }: { name: string }) =>
    node === 3 && name === 'range' ? { replicaId: 3, descriptor: moved } : null
  const learn = vi.fn()
  const finder = new RangeFinder({
    calls: { self: 1, handle: () => {}, tryAsk },
    clock: new ManualClock(),
    nodes: () => [1, 2, 3],
    replicas: { replica: () => undefined },
    router: { descriptorOf: () => cached, leaderOf: () => 0, learn },
  } as unknown as NodeContext)
  expect(finder.nodesOf(7)).toEqual([2])
  finder.onLost(7)
  await turn()
  expect(learn.mock.calls).toEqual([[[moved]]])
})
