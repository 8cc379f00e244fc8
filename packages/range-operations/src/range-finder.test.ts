import { type Descriptor, decodeDescriptor } from '@cordillera/ranges'
import { Calls } from '@cordillera/rpc'
import { expect, it } from 'vitest'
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
