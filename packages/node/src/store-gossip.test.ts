import { CordilleraError } from '@cordillera/base'
import type { StoreReport } from '@cordillera/replicas'
import { Calls } from '@cordillera/rpc'
import * as v from 'valibot'
import { expect, it } from 'vitest'
import { StoreGossip, storeReportSchema } from './store-gossip.js'

const SLOW: StoreReport = { condition: 'slow', space: 'ample' }
const HEALTHY: StoreReport = { condition: 'healthy', space: 'ample' }

/** Node 1 of three; `deaf` nodes answer nothing but an error. */
function gossipOf(): {
  readonly gossip: StoreGossip
  readonly said: string[]
  readonly deaf: Set<number>
  report: StoreReport
  settle(): Promise<string[]>
} {
  const said: string[] = []
  const deaf = new Set<number>()
  const state = { report: HEALTHY, onPeer: () => {} }
  const gossip = new StoreGossip({
    nodes: () => [1, 2, 3],
    stores: state,
    calls: new Calls(1, {
      isUp: () => true,
      ask: async (node: number, _method: string, body: unknown) => {
        said.push(`${node} ${(body as StoreReport).condition}`)
        if (deaf.has(node)) throw new CordilleraError('UNAVAILABLE')
        return null
      },
    }),
  })
  return Object.assign(state, {
    gossip,
    said,
    deaf,
    settle: async () => {
      for (let i = 0; i < 5; i++) await undefined
      return said.splice(0)
    },
  })
}

it('says what has changed, once to each, and again to who has not heard it', async () => {
  const world = gossipOf()
  world.gossip.broadcast()
  expect(await world.settle()).toEqual([])
  world.report = SLOW
  world.deaf.add(3)
  world.gossip.broadcast()
  expect(await world.settle()).toEqual(['2 slow', '3 slow'])
  world.deaf.delete(3)
  world.gossip.broadcast()
  expect(await world.settle()).toEqual(['3 slow'])
  world.gossip.broadcast()
  expect(await world.settle()).toEqual([])
  world.report = HEALTHY
  world.gossip.broadcast()
  expect(await world.settle()).toEqual(['2 healthy', '3 healthy'])
})

it('tells a node that has been met anew, unless there is nothing to tell', async () => {
  const world = gossipOf()
  world.gossip.onLinkUp(2)
  expect(await world.settle()).toEqual([])
  world.report = SLOW
  world.gossip.broadcast()
  await world.settle()
  world.gossip.onLinkUp(2)
  expect(await world.settle()).toEqual(['2 slow'])
})

it('takes reports that are none for what they are', () => {
  expect(v.parse(storeReportSchema, { condition: 'stalled', space: 'out', more: 1 })).toEqual({
    condition: 'stalled',
    space: 'out',
  })
  for (const body of [null, 7, 'slow', {}, { condition: 'slow' }, { condition: 'bad', space: 'out' }]) {
    expect(v.is(storeReportSchema, body)).toBe(false)
  }
})
