import { CordilleraError } from '@cordillera/base'
import type { IntentReport } from '@cordillera/replicas'
import { RpcEndpoint } from '@cordillera/rpc'
import { expect, it } from 'vitest'
import { IntentMemoryGossip, type IntentMemoryGossipDeps } from './intent-memory-gossip.js'

/** Node 1 shares one range with node 2, and none with node 3. */
function setUp() {
  const memory = new Map<number, number>()
  const peers = new Map<number, IntentReport>()
  const failing = new Set<number>()
  const sent: string[] = []
  const replica = {
    descriptor: { replicas: [{ nodeId: 1 }, { nodeId: 2 }] },
    state: { metadata: { transactions: { isEmpty: false, memory } } },
  }
  const rpc = new RpcEndpoint(1, {
    isUp: () => true,
    callRpc: async (node: number, _name: string, body: unknown) => {
      sent.push(`${node}: ${(body as IntentReport).unsharedBytes}`)
      if (failing.has(node)) throw new CordilleraError('UNAVAILABLE')
      return null
    },
  })
  const replicas = {
    intents: { bytesMax: 3_200, peers },
    awake: () => [replica],
  } as unknown as IntentMemoryGossipDeps['replicas']
  const gossip = new IntentMemoryGossip({ rpc, replicas, nodes: () => [1, 2, 3] })
  const broadcast = async (): Promise<string[]> => {
    gossip.broadcast()
    await new Promise(setImmediate)
    return sent.splice(0)
  }
  return { gossip, rpc, memory, peers, failing, broadcast }
}

it('tells each peer about the intents that it cannot see, until it has heard', async () => {
  const { gossip, memory, failing, broadcast } = setUp()
  expect(await broadcast()).toEqual(['2: 0', '3: 0'])
  memory.set(7, 40)
  expect(await broadcast()).toEqual([])
  memory.set(8, 950)
  failing.add(3)
  expect(await broadcast()).toEqual(['3: 1000'])
  failing.clear()
  expect([await broadcast(), await broadcast()]).toEqual([['3: 1000'], []])
  gossip.onLinkUp(2)
  expect(await broadcast()).toEqual(['2: 0'])
})

it('keeps the budget of a lost peer, but not its usage', async () => {
  const { gossip, rpc, peers } = setUp()
  await rpc.onRpc(2, 'intent-budget', { bytesMax: 900, unsharedBytes: 800 })
  expect(peers.get(2)).toEqual({ bytesMax: 900, unsharedBytes: 800 })
  gossip.onLinkDown(2)
  expect(peers.get(2)).toEqual({ bytesMax: 900, unsharedBytes: 0 })
})
