import { CordilleraError } from '@cordillera/base'
import type { StoreReport } from '@cordillera/replicas'
import { RpcEndpoint } from '@cordillera/rpc'
import * as v from 'valibot'
import { expect, it } from 'vitest'
import { StoreHealthGossip, storeReportSchema } from './store-health-gossip.js'

const SLOW: StoreReport = { condition: 'slow', space: 'ample' }
const HEALTHY: StoreReport = { condition: 'healthy', space: 'ample' }

/** Node 1 of three. Calls to `failing` nodes reject. */
function gossipOf(): {
  readonly gossip: StoreHealthGossip
  readonly sent: string[]
  readonly failing: Set<number>
  report: StoreReport
  settle(): Promise<string[]>
} {
  const sent: string[] = []
  const failing = new Set<number>()
  const state = { report: HEALTHY, onPeer: () => {}, forgetPeer: () => {} }
  const gossip = new StoreHealthGossip({
    nodes: () => [1, 2, 3],
    storeMonitor: state,
    rpc: new RpcEndpoint(1, {
      isUp: () => true,
      callRpc: async (node: number, _method: string, body: unknown) => {
        sent.push(`${node} ${(body as StoreReport).condition}`)
        if (failing.has(node)) throw new CordilleraError('UNAVAILABLE')
        return null
      },
    }),
  })
  return Object.assign(state, {
    gossip,
    sent,
    failing,
    settle: async () => {
      for (let i = 0; i < 5; i++) await undefined
      return sent.splice(0)
    },
  })
}

it('sends each change to each peer until it is acknowledged', async () => {
  const world = gossipOf()
  world.gossip.broadcast()
  expect(await world.settle()).toEqual([])
  world.report = SLOW
  world.failing.add(3)
  world.gossip.broadcast()
  expect(await world.settle()).toEqual(['2 slow', '3 slow'])
  world.failing.delete(3)
  world.gossip.broadcast()
  expect(await world.settle()).toEqual(['3 slow'])
  world.gossip.broadcast()
  expect(await world.settle()).toEqual([])
  world.report = HEALTHY
  world.gossip.broadcast()
  expect(await world.settle()).toEqual(['2 healthy', '3 healthy'])
})

it('reports to a reconnected peer only if the store is unhealthy', async () => {
  const world = gossipOf()
  world.gossip.onLinkUp(2)
  expect(await world.settle()).toEqual([])
  world.report = SLOW
  world.gossip.broadcast()
  await world.settle()
  world.gossip.onLinkUp(2)
  expect(await world.settle()).toEqual(['2 slow'])
})

it('ignores unknown fields and rejects malformed reports', () => {
  expect(v.parse(storeReportSchema, { condition: 'stalled', space: 'out', more: 1 })).toEqual({
    condition: 'stalled',
    space: 'out',
  })
  for (const body of [null, 7, 'slow', {}, { condition: 'slow' }, { condition: 'bad', space: 'out' }]) {
    expect(v.is(storeReportSchema, body)).toBe(false)
  }
})
