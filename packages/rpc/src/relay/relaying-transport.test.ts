import { type NodeId, silentLogger } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { beforeEach, describe, expect, it } from 'vitest'
import { PeerLinks } from '../peer-links.js'
import type { RangeReply, RangeRequest } from '../range-request.js'
import { MemoryNetwork } from '../testing/memory-network.js'

const write: RangeRequest = { kind: 'write', rangeId: 4, count: 1, block: Buffer.from('block') }
const written: RangeReply = { kind: 'written', outcomes: [9] }

let clock: ManualClock
let network: MemoryNetwork
let links: Map<NodeId, PeerLinks>
let events: string[]

/** Starts `count` nodes and connects the given pairs. */
async function start(count: number, pairs: readonly (readonly [NodeId, NodeId])[]): Promise<void> {
  const addresses = new Map(Array.from({ length: count }, (_, i) => [i + 1, `node-${i + 1}:1`]))
  for (const node of addresses.keys()) {
    const handlers = {
      onRaft: () => {},
      onRangeRequest: (_from: NodeId, _request: RangeRequest, reply: (reply: RangeReply) => void) => reply(written),
      onSnapshot: () => {},
      onRpc: async () => node,
      onLinkUp: (other: NodeId) => events.push(`${node} up ${other}`),
      onLinkDown: (other: NodeId) => events.push(`${node} down ${other}`),
      onNodeGone: (other: NodeId) => events.push(`${node} gone ${other}`),
      onOutdated: () => {},
      onOneShot: async (body: Uint8Array) => body,
      onFatal: (error: unknown) => events.push(`fatal ${error}`),
    }
    const transport = network.transport(node)
    const peer = new PeerLinks({ transport, clock, logger: silentLogger, handlers, durableBatch: () => 0 })
    links.set(node, peer)
    await peer.start()
    peer.setPeers(addresses)
    peer.identify({ clusterId: 'c', nodeId: node, incarnation: 1 }, { recoveredBatch: 0, nonce: node })
  }
  for (const [a, b] of pairs) network.connect(a, b)
  clock.advance(3_000)
}

function canCall(from: NodeId, to: NodeId): boolean {
  const replies: unknown[] = []
  links.get(from)!.sendRequest(to, write, (reply) => replies.push(reply))
  clock.advance(100)
  return replies.length === 1 && replies[0] !== undefined
}

function relayed(node: NodeId): number {
  return links.get(node)!.stats.linksRelayed
}

beforeEach(() => {
  clock = new ManualClock()
  network = new MemoryNetwork(clock)
  links = new Map()
  events = []
})

describe('two nodes without a direct connection', () => {
  it('reach each other through a third one, soon after the cut', async () => {
    await start(3, [
      [1, 2],
      [1, 3],
      [2, 3],
    ])
    expect([relayed(1), relayed(2), relayed(3)]).toEqual([0, 0, 0])
    events = []
    network.cut(1, 2)
    clock.advance(1_000)
    expect(events.sort()).toEqual(['1 down 2', '1 up 2', '2 down 1', '2 up 1'])
    expect(canCall(1, 2) && canCall(2, 1)).toBe(true)
    expect([relayed(1), relayed(2), relayed(3)]).toEqual([1, 1, 0])
    clock.advance(60_000)
    expect(events).toHaveLength(4)
  })

  it('reach each other through a chain of relays', async () => {
    await start(5, [
      [1, 4],
      [4, 2],
      [2, 5],
      [5, 3],
    ])
    for (const from of links.keys()) {
      for (const to of links.keys()) expect(from === to || canCall(from, to), `${from} to ${to}`).toBe(true)
    }
  })

  it('find a longer route when the short ones fail', async () => {
    await start(4, [
      [1, 3],
      [1, 4],
      [2, 3],
      [2, 4],
      [3, 4],
    ])
    expect(canCall(1, 2)).toBe(true)
    network.cut(2, 3)
    network.cut(1, 4)
    clock.advance(4_000)
    expect(canCall(1, 2) && canCall(2, 1)).toBe(true)
  })

  it('report lost calls when the relay drops a frame', async () => {
    await start(3, [
      [1, 3],
      [2, 3],
    ])
    const replies: unknown[] = []
    const between = network.nodes.get(3)!
    between.mode = 'full'
    links.get(1)!.sendRequest(2, write, (reply) => replies.push(reply))
    clock.advance(100)
    between.mode = 'open'
    clock.advance(3_000)
    expect(replies).toEqual([undefined])
    expect(canCall(1, 2) && canCall(2, 1)).toBe(true)
  })

  it('stay disconnected if there is no route', async () => {
    await start(4, [
      [1, 3],
      [2, 4],
    ])
    expect(canCall(1, 2)).toBe(false)
    expect(canCall(1, 3)).toBe(true)
    const sent = network.nodes.get(1)!.sent.length
    clock.advance(10_000)
    // Only pings.
    expect(network.nodes.get(1)!.sent.length - sent).toBeLessThan(40)
  })
})

describe('a new direct connection', () => {
  async function startWithDelay(delayMs: number): Promise<void> {
    await start(3, [[1, 3]])
    const transport = network.nodes.get(1)!
    const send = transport.send.bind(transport)
    transport.send = (to, frame) => {
      clock.after(to === 2 ? delayMs : 0, () => send(to, frame))
      return true
    }
    // Node 1 has tried a relay once a second, and will try again in 200 ms.
    clock.advance(300)
    network.connect(2, 3)
    network.connect(1, 2)
  }

  it('is not replaced by a relay while its first pong is on the way', async () => {
    await startWithDelay(400)
    clock.advance(1_000)
    expect([relayed(1), relayed(2)]).toEqual([0, 0])
    expect(links.get(1)!.isUp(2)).toBe(true)
  })

  it('is replaced after half a second without a pong, even if it keeps reconnecting', async () => {
    await startWithDelay(60_000)
    clock.advance(300)
    network.cut(1, 2)
    network.connect(1, 2)
    clock.advance(250)
    expect(canCall(1, 2) && canCall(2, 1)).toBe(true)
  })
})

describe('a direct connection that comes back', () => {
  const triangle = [
    [1, 2],
    [1, 3],
    [2, 3],
  ] as const

  it('is used once it has answered for a while', async () => {
    await start(3, triangle)
    network.cut(1, 2)
    clock.advance(2_000)
    network.connect(1, 2)
    clock.advance(500)
    expect([relayed(1), relayed(2)]).toEqual([1, 1])
    clock.advance(5_000)
    expect([relayed(1), relayed(2)]).toEqual([0, 0])
    expect(canCall(1, 2) && canCall(2, 1)).toBe(true)
  })

  it('is used less and less if it keeps flapping', async () => {
    await start(3, triangle)
    events = []
    for (let second = 0; second < 300; second += 10) {
      network.cut(1, 2)
      clock.advance(5_000)
      network.connect(1, 2)
      clock.advance(5_000)
    }
    expect(events.filter((event) => event === '1 down 2').length).toBeLessThan(10)
    clock.advance(150_000)
    expect([relayed(1), relayed(2)]).toEqual([0, 0])
  })

  it('is used at once if the peer has restarted', async () => {
    await start(3, triangle)
    network.cut(1, 2)
    clock.advance(2_000)
    const before = network.nodes.get(2)!
    expect(relayed(1)).toBe(1)
    before.handlers.onDown(3)
    network.nodes.get(1)!.handlers.onUp(2, 2)
    expect(relayed(1)).toBe(0)
  })
})
