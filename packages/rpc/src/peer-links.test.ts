import { CordilleraError, InvariantViolation, type NodeId, silentLogger, sleep } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { ENTRY_HEADER_BYTES, type Message, sealEntry } from '@cordillera/raft-core'
import { beforeEach, describe, expect, it } from 'vitest'
import { EMPTY_HEAD, FRAME_FLUSH_BYTES, RecordKind } from './codec/record.js'
import type { PeerHandlers } from './peer-handlers.js'
import type { PeerLinkLimits } from './peer-link.js'
import { PeerLinks } from './peer-links.js'
import type { RangeReply, RangeRequest } from './range-request.js'
import { MemoryNetwork, type MemoryTransport } from './testing/memory-network.js'

const head = EMPTY_HEAD
const heartbeat = (term: number): Message => ({
  kind: 'heartbeat',
  from: 1,
  to: 2,
  term,
  commitIndex: 3,
  quiesce: false,
})
const terms = (rangeId: number): RangeRequest => ({ kind: 'terms', rangeId, rangeIds: [rangeId] })
const write: RangeRequest = { kind: 'write', rangeId: 4, count: 1, block: Buffer.from('block') }
const written: RangeReply = { kind: 'written', outcomes: [9] }
const read = (count: number): RangeRequest => ({
  kind: 'read',
  rangeId: 4,
  epochVersion: 1,
  at: 0,
  byFollower: false,
  keys: new Array<string>(count).fill('k'),
})

interface Peer {
  readonly node: NodeId
  readonly links: PeerLinks
  durableBatch: number
  readonly transport: MemoryTransport
  readonly events: unknown[]
  readonly requests: { readonly request: RangeRequest; readonly reply: (reply: RangeReply) => void }[]
  readonly fatal: unknown[]
  /** Tests may overwrite individual handlers. */
  readonly handlers: PeerHandlers
}

type Limits = Partial<PeerLinkLimits & { backlogBytesMax: number }>

let clock: ManualClock
let network: MemoryNetwork

async function peer(node: NodeId, limits: Limits = {}, incarnation = 1): Promise<Peer> {
  const transport = network.transport(node, incarnation)
  const events: unknown[] = []
  const requests: Peer['requests'] = []
  const fatal: unknown[] = []
  const handlers: PeerHandlers = {
    onRaft: (from, rangeId, message) => events.push(['raft', from, rangeId, message.term]),
    onRangeRequest: (_from, request, reply) => requests.push({ request, reply }),
    onSnapshot: (from, message) => events.push(['snapshot', from, message.streamId]),
    onRpc: async (from, method, body) => ({ from, method, body }),
    onLinkUp: (other, incarnation) => events.push(['up', other, incarnation]),
    onLinkDown: (other) => events.push(['down', other]),
    onNodeGone: (other) => events.push(['gone', other]),
    onOutdated: (by, detail) => events.push(['outdated', by, detail]),
    onOneShot: async (body) => body,
    onFatal: (error) => fatal.push(error),
  }
  const peer = { durableBatch: 0 }
  const links = new PeerLinks({
    transport,
    clock,
    logger: silentLogger,
    handlers,
    limits,
    backlogBytesMax: limits.backlogBytesMax,
    durableBatch: () => peer.durableBatch,
  })
  await links.start()
  return Object.assign(peer, { node, links, transport, events, requests, fatal, handlers })
}

async function pair(limits: Limits = {}): Promise<[Peer, Peer]> {
  const peers: [Peer, Peer] = [await peer(1, limits), await peer(2, limits)]
  network.connect(1, 2)
  clock.turn()
  return peers
}

beforeEach(() => {
  clock = new ManualClock()
  network = new MemoryNetwork(clock)
})

describe('a link', () => {
  it('comes up once, after the first pong', async () => {
    const [a, b] = [await peer(1), await peer(2)]
    network.connect(1, 2)
    expect(a.links.isUp(2)).toBe(false)
    expect(a.links.sendRaft(2, 1, heartbeat(1))).toBe(false)
    expect(a.links.sendRequest(2, write, () => {})).toBe(false)
    clock.turn()
    expect(a.links.isUp(2)).toBe(true)
    clock.advance(5_000)
    expect(a.events).toEqual([['up', 2, 1]])
    expect(b.events).toEqual([['up', 1, 1]])
  })

  it('never comes up if it works in only one direction', async () => {
    const [a, b] = [await peer(1), await peer(2)]
    b.transport.mode = 'dropping'
    network.connect(1, 2)
    clock.advance(900)
    expect(a.links.isUp(2) || b.links.isUp(1)).toBe(false)
    clock.advance(200)
    expect(a.transport.disconnected).toEqual([2])
    expect([...a.events, ...b.events]).toEqual([])
  })

  it('ignores pongs for pings that it never sent', async () => {
    const [a, b] = [await peer(1), await peer(2)]
    b.transport.mode = 'dropping'
    network.connect(1, 2)
    clock.turn()
    for (const sequence of [0, 2, 99]) {
      a.transport.handlers.onFrame(2, Buffer.from([...head, RecordKind.pong, sequence, 0, 0]))
      expect(a.links.isUp(2)).toBe(false)
    }
    a.transport.handlers.onFrame(2, Buffer.from([...head, RecordKind.pong, 1, 0, 0]))
    expect(a.links.isUp(2)).toBe(true)
  })

  it('goes down and settles its calls before a newer incarnation replaces it', async () => {
    const [a] = await pair()
    const replies: unknown[] = []
    a.links.sendRequest(2, write, (reply) => replies.push(reply))
    a.transport.handlers.onUp(2, 7)
    expect(replies).toEqual([undefined])
    clock.turn()
    expect(a.events).toEqual([
      ['up', 2, 1],
      ['down', 2],
      ['up', 2, 7],
    ])
  })

  it('goes down after a second without a pong', async () => {
    const [a, b] = await pair()
    clock.advance(10_000)
    b.transport.mode = 'dropping'
    clock.advance(690)
    expect(a.events).toEqual([['up', 2, 1]])
    clock.advance(700)
    expect(a.events).toEqual([
      ['up', 2, 1],
      ['down', 2],
    ])
    expect(a.transport.disconnected).toEqual([2])
    expect(a.links.sendRaft(2, 1, heartbeat(1))).toBe(false)
  })

  it('sends one frame per 400 ms when idle, and piggybacks pings on heartbeats', async () => {
    const [one, two] = await pair()
    clock.advance(3_000)
    const framesSent = (): number => one.links.stats.framesSent + two.links.stats.framesSent
    const before = framesSent()
    clock.advance(30_000)
    expect(framesSent() - before).toBe(150)
    const framesOfBeats = (beats: number): number => {
      const start = framesSent()
      for (let beat = 0; beat < beats; beat++) {
        one.links.sendRaft(2, 5, heartbeat(beat))
        clock.advance(50)
        two.links.sendRaft(1, 5, heartbeat(beat))
        clock.advance(250)
      }
      return framesSent() - start
    }
    // The first heartbeats may just miss a ping or a pong.
    framesOfBeats(2)
    expect(framesOfBeats(100)).toBe(2 * 100)
    expect([one.links.isUp(2), two.links.isUp(1)]).toEqual([true, true])
  })

  it('survives a retransmission after 450 ms, at any time after its traffic has ended', async () => {
    for (let quietMs = 0; quietMs < 1_200; quietMs += 50) {
      network = new MemoryNetwork(clock)
      // With a node's limits for a client, no ping is due in time to carry a pong.
      const [a, b] = [await peer(1), await peer(2, { pingIntervalMs: 1_000, silentMs: 10_000 })]
      network.connect(1, 2)
      clock.advance(250)
      a.links.sendRequest(2, write, () => {})
      clock.turn()
      b.requests[0]!.reply(written)
      clock.advance(quietMs)
      const send = b.transport.send.bind(b.transport)
      b.transport.send = (to, frame) => {
        clock.after(450, () => send(to, frame))
        return true
      }
      clock.advance(2_000)
      expect(a.events, `after ${quietMs} ms`).toEqual([['up', 2, 1]])
    }
  })

  it('extends the timeout for a while for a peer that was back soon after its silence', async () => {
    const [a, b] = [await peer(1), await peer(2, { silentMs: 60_000 })]
    network.connect(1, 2)
    clock.turn()
    const survivesSilence = (ms: number): boolean => {
      b.transport.mode = 'dropping'
      clock.advance(ms)
      const isUp = a.links.isUp(2)
      b.transport.mode = 'open'
      if (!isUp) network.connect(1, 2)
      clock.advance(1_000)
      return isUp
    }
    expect([survivesSilence(2_000), survivesSilence(2_000)]).toEqual([false, true])
    clock.advance(30_000)
    expect(survivesSilence(2_000)).toBe(false)
  })

  it('waits four round trips for a pong while they are long', async () => {
    const [a, b] = [await peer(1), await peer(2, { silentMs: 60_000 })]
    network.connect(1, 2)
    const send = b.transport.send.bind(b.transport)
    const survivesSilenceAfter = (delayMs: number): boolean => {
      b.transport.send = (to, frame) => {
        clock.after(delayMs, () => send(to, frame))
        return true
      }
      clock.advance(15_000)
      b.transport.mode = 'dropping'
      clock.advance(1_200)
      b.transport.mode = 'open'
      return a.links.isUp(2)
    }
    expect([survivesSilenceAfter(600), survivesSilenceAfter(200)]).toEqual([true, false])
  })

  it('waits four seconds for a pong while other frames keep arriving', async () => {
    const [a, b] = [await peer(1), await peer(2, { silentMs: 60_000 })]
    network.connect(1, 2)
    clock.advance(1_000)
    a.transport.mode = 'dropping'
    const isUpAfter = (ms: number): boolean => {
      for (let i = 0; i < ms / 100; i++) {
        b.links.sendRaft(1, 5, heartbeat(1))
        clock.advance(100)
      }
      return a.links.isUp(2)
    }
    expect([isUpAfter(3_000), isUpAfter(1_500)]).toEqual([true, false])
  })

  it('sends a pong in its next turn if its turns are long', async () => {
    const [a, b] = await pair({ pingIntervalMs: 60_000, silentMs: 120_000 })
    a.transport.send(2, Uint8Array.of(...head, RecordKind.ping, 2))
    clock.turn()
    const before = b.links.stats.framesSent
    clock.stall(600)
    clock.advance(10)
    expect(b.links.stats.framesSent).toBe(before + 1)
  })

  it('survives a stall of its own process', async () => {
    const [a] = await pair()
    clock.advance(1_000)
    clock.stall(30_000)
    clock.advance(5_000)
    expect(a.events).toEqual([['up', 2, 1]])
  })

  it('reports a lost connection once, and comes back up after a reconnect', async () => {
    const [a] = await pair()
    network.cut(1, 2)
    network.connect(1, 2)
    clock.turn()
    expect(a.events).toEqual([
      ['up', 2, 1],
      ['down', 2],
      ['up', 2, 1],
    ])
  })

  it('reports a refused dial', async () => {
    const [a] = await pair()
    a.transport.handlers.onRefused(2)
    expect(a.events.at(-1)).toEqual(['gone', 2])
  })
})

describe('frames', () => {
  it('batch all messages of a turn in order', async () => {
    const [a, b] = await pair()
    a.transport.sent.length = 0
    for (let i = 1; i <= 50; i++) expect(a.links.sendRaft(2, i, heartbeat(i))).toBe(true)
    expect(a.transport.sent.length).toBe(0)
    clock.turn()
    expect(a.transport.sent.length).toBe(1)
    expect(b.events.slice(1)).toEqual(Array.from({ length: 50 }, (_, i) => ['raft', 1, i + 1, i + 1]))
  })

  it('are sent after one turn if that turn was long', async () => {
    const [a] = await pair()
    a.transport.sent.length = 0
    a.links.sendRaft(2, 1, heartbeat(1))
    clock.step()
    expect(a.transport.sent.length).toBe(0)
    clock.turn()
    a.links.sendRaft(2, 1, heartbeat(2))
    clock.stall(20)
    clock.step()
    expect(a.transport.sent.length).toBe(2)
  })

  it('are sent at once when they are large or flushed', async () => {
    const [a, b] = await pair()
    const large = { ...write, block: Buffer.alloc(FRAME_FLUSH_BYTES) } as RangeRequest
    // Open the window first.
    for (let i = 0; i < 2; i++) a.links.sendRequest(2, large, () => {})
    clock.turn()
    a.transport.sent.length = b.requests.length = 0
    for (let i = 0; i < 3; i++) a.links.sendRequest(2, large, () => {})
    expect(a.transport.sent.length).toBe(3)
    a.links.sendRaft(2, 1, heartbeat(1))
    a.links.flush()
    expect(a.transport.sent.length).toBe(4)
    clock.turn()
    expect(a.transport.sent.length).toBe(4)
    expect(b.requests.length).toBe(3)
    expect(b.events.at(-1)).toEqual(['raft', 1, 1, 1])
  })

  it('are sent at once for timestamp requests and oracle confirmations', async () => {
    const turnsOf = async (send: (links: PeerLinks) => void): Promise<number> => {
      const [a] = await pair()
      a.transport.sent.length = 0
      send(a.links)
      let turns = 0
      const count = (): void => {
        if (a.transport.sent.length > 0) return
        turns++
        clock.defer(count)
      }
      count()
      clock.turn()
      return turns
    }
    const timestampsRequest: RangeRequest = {
      kind: 'timestamps',
      rangeId: 1,
      nodeId: 1,
      replicaId: 1,
      term: 1,
      count: 1,
      oldestSnapshot: 0,
      hasSnapshots: false,
    }
    const usual = await turnsOf((links) => links.sendRequest(2, terms(7), () => {}))
    expect(usual).toBeGreaterThan(2)
    expect(await turnsOf((links) => links.sendRequest(2, timestampsRequest, () => {}))).toBe(0)
    expect(await turnsOf((links) => links.sendRequest(2, terms(1), () => {}))).toBe(0)
    expect(await turnsOf((links) => links.sendRaft(2, 1, heartbeat(1)))).toBe(usual)
  })

  it('keep batching while an urgent frame goes to another peer', async () => {
    const [a] = await pair()
    await peer(3)
    network.connect(1, 3)
    clock.turn()
    a.transport.sent.length = 0
    const perTurn: number[] = []
    const count = (): void => {
      perTurn.push(a.transport.sent.length)
      if (perTurn.length < 6) clock.defer(count)
    }
    a.links.sendRaft(3, 7, heartbeat(1))
    a.links.sendRequest(2, terms(1), () => {})
    count()
    clock.turn()
    expect(perTurn).toEqual([1, 1, 1, 2, 2, 2])
  })

  it('that are malformed only drop the connection', async () => {
    const [a, b] = await pair()
    b.transport.handlers.onFrame(1, Buffer.from([...head, 255, 1]))
    b.transport.handlers.onFrame(1, Buffer.from([0, 0]))
    expect(b.transport.disconnected).toEqual([1])
    clock.turn()
    expect(b.events.at(-1)).toEqual(['down', 1])
    expect(a.events.at(-1)).toEqual(['down', 2])
    expect([...a.fatal, ...b.fatal]).toEqual([])
  })

  it('are read on after a handler throws, unless the error is CORRUPT', async () => {
    const [a, b] = await pair()
    const seen: number[] = []
    b.handlers.onRaft = (_from, rangeId) => {
      seen.push(rangeId)
      if (rangeId === 1) throw new CordilleraError('CLOSED')
      if (rangeId === 2) throw new InvariantViolation('broken')
      if (rangeId === 4) throw new CordilleraError('CORRUPT')
    }
    for (let i = 1; i <= 6; i++) a.links.sendRaft(2, i, heartbeat(1))
    clock.turn()
    expect(seen).toEqual([1, 2, 3, 4])
    expect(b.fatal).toEqual([expect.any(InvariantViolation)])
    expect(b.transport.disconnected).toEqual([1])
  })

  it('wait in order while the transport is full, and new sends are refused', async () => {
    const [a, b] = await pair()
    a.transport.mode = 'full'
    expect(a.links.sendRaft(2, 1, heartbeat(1))).toBe(true)
    a.links.flush()
    expect(a.links.sendRaft(2, 2, heartbeat(2))).toBe(false)
    expect(a.links.sendRequest(2, write, () => {})).toBe(false)
    await expect(a.links.callRpc(2, 'm', null, 10)).rejects.toMatchObject({ code: 'UNAVAILABLE' })
    a.transport.mode = 'open'
    clock.advance(100)
    expect(a.links.sendRaft(2, 3, heartbeat(3))).toBe(true)
    clock.turn()
    expect(b.events.slice(1)).toEqual([
      ['raft', 1, 1, 1],
      ['raft', 1, 3, 3],
    ])
  })
})

describe('a full link', () => {
  const large = (bytes: number, rangeId = 4): RangeRequest =>
    ({ ...write, rangeId, block: Buffer.alloc(bytes) }) as RangeRequest
  const append = (term: number, ...sizes: number[]): Message => {
    const entries = sizes.map((bytes, i) => sealEntry(term, i + 1, 0, Buffer.alloc(ENTRY_HEADER_BYTES + bytes)))
    return { kind: 'append-request', from: 1, to: 2, term, prevIndex: 0, prevTerm: 0, commitIndex: 0, entries }
  }

  it('lets small records pass large ones, except those of the same range', async () => {
    const [a, b] = await pair()
    for (const request of [large(200_000), large(2), large(3, 5)]) a.links.sendRequest(2, request, () => {})
    clock.turn()
    expect(b.requests.map(({ request }) => request.kind === 'write' && request.block.length)).toEqual([3, 200_000, 2])
  })

  it('refuses large appends, and drops empty ones that would only wait', async () => {
    const [a, b] = await pair({ backlogBytesMax: 400_000 })
    const messages = [
      [4, append(1, 200_000)],
      [4, append(2)],
      [4, append(3, 1)],
      [5, append(4, 10_000)],
      [6, append(5, 1)],
      [4, heartbeat(6)],
    ] as const
    const areSent = messages.map(([rangeId, message]) => a.links.sendRaft(2, rangeId, message))
    expect(areSent).toEqual([true, true, false, false, true, true])
    clock.turn()
    expect(b.events.slice(1).map((event) => (event as number[])[3])).toEqual([6, 5, 1])
  })

  it('shares one limit with 49 others, and leaves half of it to Raft', async () => {
    const [backlogBytesMax, bytes] = [4 << 20, 100_000]
    const { links } = await peer(1, { backlogBytesMax })
    const nodes = Array.from({ length: 50 }, (_, i) => i + 2)
    for (const node of nodes) network.connect(1, (await peer(node)).node)
    clock.turn()
    const replies: unknown[] = []
    for (const node of nodes)
      for (let i = 0; i < 3; i++) links.sendRequest(node, large(bytes), (reply) => replies.push(reply))
    expect(links.stats.backlogBytes).toBeLessThan(backlogBytesMax / 2 + bytes)
    // A link that takes all it can still leaves room for the next ones.
    const sent = nodes.map((node) => nodes.findIndex(() => !links.sendRaft(node, 4, append(1, bytes))))
    expect(sent.slice(0, 6)).toEqual([11, 4, 1, 1, 1, 1])
    expect(links.stats.backlogBytes).toBeLessThan(backlogBytesMax + 2 * bytes)
    expect(links.sendRaft(51, 5, append(1, 100))).toBe(true)
    network.cut(1, 2)
    clock.turn()
    expect(replies.at(-1)).toMatchObject({ reason: 'overloaded' })
    expect(links.stats.backlogBytes).toBe(0)
  })

  it.each(['request', 'answer'])('does not time out an RPC whose %s is on its way', async (slow) => {
    const [a, b] = await pair({ silentMs: 60_000 })
    const body = new Uint8Array(200_000)
    b.handlers.onRpc = async () => (slow === 'answer' ? body : 'ok')
    const answer = a.links.callRpc(2, 'm', slow === 'request' ? body : null, 100)
    a.links.flush()
    // Without echoes, the data stays in the backlog.
    const receiver = slow === 'request' ? b : a
    receiver.transport.mode = 'full'
    await clock.run(sleep(clock, 5_000))
    expect([a.links.isBackedUp(2), b.links.isBackedUp(1)]).toContain(true)
    receiver.transport.mode = 'open'
    await expect(clock.run(answer)).resolves.toBeDefined()
  })

  it('times out an RPC that has left, although a later one still waits', async () => {
    const [a, b] = await pair({ silentMs: 60_000 })
    b.handlers.onRpc = () => new Promise(() => {})
    const failed: number[] = []
    const callRpc = (id: number) => a.links.callRpc(2, 'm', new Uint8Array(200_000), 100).catch(() => failed.push(id))
    void callRpc(1)
    clock.turn()
    b.transport.mode = 'full'
    for (let id = 2; id < 10; id++) void callRpc(id)
    await clock.run(sleep(clock, 1_000))
    expect(failed).toContain(1)
    expect(failed).not.toContain(9)
  })
})

describe('a range request', () => {
  it('gets its own reply when replies are reordered', async () => {
    const [a, b] = await pair()
    const replies: unknown[] = []
    a.links.sendRequest(2, write, (reply) => replies.push(reply))
    a.links.sendRequest(2, read(1), (reply) => replies.push(reply))
    clock.turn()
    expect(b.requests.map(({ request }) => request.kind)).toEqual(['write', 'read'])
    b.requests[1]!.reply({ kind: 'values', values: [undefined] })
    b.requests[0]!.reply(written)
    clock.turn()
    expect(replies).toEqual([{ kind: 'values', values: [undefined] }, written])
  })

  it('gets undefined once if the connection is lost, and never a late reply', async () => {
    const [a, b] = await pair()
    const replies: unknown[] = []
    a.links.sendRequest(2, write, (reply) => replies.push(['lost', reply, a.links.isUp(2)]))
    clock.turn()
    network.cut(1, 2)
    expect(replies).toEqual([['lost', undefined, false]])
    network.connect(1, 2)
    clock.turn()
    a.links.sendRequest(2, write, (reply) => replies.push(['new', reply]))
    clock.turn()
    b.requests[0]!.reply({ kind: 'unknown' })
    clock.turn()
    expect(replies.length).toBe(1)
    b.requests[1]!.reply(written)
    clock.turn()
    expect(replies[1]).toEqual(['new', written])
  })

  it('can be retried from its own callback', async () => {
    const [a] = await pair()
    const results: boolean[] = []
    a.links.sendRequest(2, write, () => results.push(a.links.sendRequest(2, write, () => {})))
    network.cut(1, 2)
    expect(results).toEqual([false])
  })

  it('is refused above the count and byte limits', async () => {
    const [a, b] = await pair({ requestsMax: 3, requestBytesMax: 100 })
    for (let i = 0; i < 3; i++) expect(a.links.sendRequest(2, write, () => {})).toBe(true)
    expect(a.links.sendRequest(2, write, () => {})).toBe(false)
    clock.turn()
    for (const { reply } of b.requests) reply(written)
    clock.turn()
    const large = { ...write, block: Buffer.alloc(200) } as RangeRequest
    expect(a.links.sendRequest(2, large, () => {})).toBe(true)
    expect(a.links.sendRequest(2, write, () => {})).toBe(false)
  })

  it('for terms is sent although the link has no room for other requests', async () => {
    const [a] = await pair({ requestsMax: 1 })
    expect([write, write, terms(4)].map((request) => a.links.sendRequest(2, request, () => {}))).toEqual([
      true,
      false,
      true,
    ])
  })

  it('drops the connection if the reply does not match', async () => {
    const [a, b] = await pair()
    const replies: unknown[] = []
    a.links.sendRequest(2, read(2), (reply) => replies.push(reply))
    clock.turn()
    b.requests[0]!.reply({ kind: 'values', values: [undefined, undefined, undefined] })
    clock.turn()
    expect(replies).toEqual([undefined])
    expect(a.transport.disconnected).toEqual([2])
  })

  it('accepts a partial read reply, but not an empty one', async () => {
    const [a, b] = await pair()
    const replies: unknown[] = []
    for (let i = 0; i < 2; i++) a.links.sendRequest(2, read(2), (reply) => replies.push(reply))
    clock.turn()
    b.requests[0]!.reply({ kind: 'values', values: [undefined] })
    clock.turn()
    expect(replies).toEqual([{ kind: 'values', values: [undefined] }])
    expect(a.transport.disconnected).toEqual([])
    b.requests[1]!.reply({ kind: 'values', values: [] })
    clock.turn()
    expect(replies).toEqual([{ kind: 'values', values: [undefined] }, undefined])
    expect(a.transport.disconnected).toEqual([2])
  })

  it('has an unknown outcome if its handler throws, and frees its slot', async () => {
    const [a, b] = await pair({ requestsMax: 1 })
    b.handlers.onRangeRequest = (_from, request, reply) => {
      b.requests.push({ request, reply })
      throw new CordilleraError('CLOSED')
    }
    const replies: unknown[] = []
    for (let i = 0; i < 3; i++) {
      a.links.sendRequest(2, write, (reply) => replies.push(reply))
      clock.turn()
    }
    b.requests[0]!.reply(written)
    clock.turn()
    expect(replies).toEqual(new Array(3).fill({ kind: 'unknown' }))
  })

  it('must not be answered twice', async () => {
    const [a, b] = await pair()
    a.links.sendRequest(2, write, () => {})
    clock.turn()
    b.requests[0]!.reply(written)
    expect(() => b.requests[0]!.reply(written)).toThrow(InvariantViolation)
  })

  it('is refused if its values would overflow the send buffer', async () => {
    const [a, b] = await pair({ backlogBytesMax: 6 << 20 })
    const replies: (RangeReply | undefined)[] = []
    for (let i = 0; i < 3; i++) a.links.sendRequest(2, read(1), (reply) => replies.push(reply))
    clock.turn()
    b.transport.mode = 'full'
    const values = [{ version: 1, value: Buffer.alloc(1 << 20) }]
    for (const { reply } of b.requests) reply({ kind: 'values', values })
    b.transport.mode = 'open'
    clock.advance(50)
    expect(replies.map((reply) => reply?.kind)).toEqual(['refused', 'values', 'values'])
  })

  it('is neither refused nor held up by larger replies that have filled their quota', async () => {
    const [a, b] = await pair({ backlogBytesMax: 10 << 20 })
    const sizes = [1 << 20, 1 << 20, 1 << 20, 1 << 20, 200_000]
    const ended: string[] = []
    for (const i of sizes.keys()) a.links.sendRequest(2, read(1), (reply) => ended.push(`${i} ${reply?.kind}`))
    clock.turn()
    for (const [i, { reply }] of b.requests.entries())
      reply({ kind: 'values', values: [{ version: 1, value: Buffer.alloc(sizes[i]!) }] })
    clock.advance(50)
    expect(ended).toEqual(['3 refused', '0 values', '4 values', '1 values', '2 values'])
  })

  it('is settled by close, after which no handler runs', async () => {
    const [a] = await pair()
    const replies: unknown[] = []
    a.links.sendRequest(2, write, (reply) => replies.push(reply))
    await a.links.close()
    network.cut(1, 2)
    clock.advance(1_000)
    expect(replies).toEqual([undefined])
    expect(a.transport.isClosed).toBe(true)
    expect(a.events).toEqual([['up', 2, 1]])
    expect(a.links.sendRaft(2, 1, heartbeat(1))).toBe(false)
  })
})

describe('an RPC', () => {
  const settled = async (): Promise<void> => {
    for (let i = 0; i < 10; i++) {
      await undefined
      clock.turn()
    }
  }

  it('is answered', async () => {
    const [a] = await pair()
    const answer = a.links.callRpc(2, 'report', { x: [1, 'two'] }, 100)
    await settled()
    expect(await answer).toEqual({ from: 1, method: 'report', body: { x: [1, 'two'] } })
  })

  it("rejects with the peer's error code, or INTERNAL", async () => {
    const [a, b] = await pair()
    b.handlers.onRpc = async (_from, method) => {
      if (method === 'coded') throw new CordilleraError('NOT_FOUND', { detail: 'no such thing' })
      throw method === 'broken' ? new InvariantViolation('broken') : new TypeError('secret')
    }
    const asked = ['coded', 'defect', 'broken'].map((method) => a.links.callRpc(2, method, null, 100))
    const results = Promise.allSettled(asked)
    await settled()
    const reasons = (await results).map((result) => (result as PromiseRejectedResult).reason)
    expect(reasons[0]).toMatchObject({ code: 'NOT_FOUND', message: 'no such thing' })
    expect(reasons.slice(1)).toMatchObject([{ code: 'INTERNAL' }, { code: 'INTERNAL' }])
    expect(reasons[1].message).not.toContain('secret')
    expect(b.fatal).toEqual([])
  })

  it('rejects on a timeout, a lost or missing link, and above the limit', async () => {
    const [a, b] = await pair({ rpcsMax: 2 })
    b.handlers.onRpc = () => new Promise(() => {})
    const late = a.links.callRpc(2, 'm', null, 50)
    const lost = a.links.callRpc(2, 'm', null, 5_000)
    await expect(a.links.callRpc(2, 'm', null, 50)).rejects.toMatchObject({ code: 'OVERLOADED' })
    const expected = Promise.all([
      expect(late).rejects.toMatchObject({ code: 'OUTCOME_UNKNOWN' }),
      expect(lost).rejects.toMatchObject({ code: 'OUTCOME_UNKNOWN' }),
    ])
    clock.advance(60)
    network.cut(1, 2)
    await expected
    await expect(a.links.callRpc(2, 'm', null, 50)).rejects.toMatchObject({ code: 'UNAVAILABLE' })
    await expect(a.links.callRpc(2, 'm'.repeat(100), null, 50)).rejects.toMatchObject({ code: 'BAD_REQUEST' })
  })
})

describe('a restarted peer', () => {
  const start = (node: Peer, incarnation: number, recoveredBatch: number, nonce = incarnation): void =>
    node.links.identify({ clusterId: 'c', nodeId: node.node, incarnation }, { recoveredBatch, nonce })

  /** Node 2 reports batch 105 as durable, stops, and reconnects with the given boot. */
  async function comeBack(incarnation: number, recoveredBatch: number, nonce?: number): Promise<[Peer, Peer]> {
    const [a, b] = [await peer(1), await peer(2, {}, 3)]
    start(a, 1, 0)
    start(b, 3, 100)
    network.connect(1, 2)
    clock.turn()
    b.durableBatch = 105
    b.links.sendRaft(1, 7, heartbeat(1))
    clock.turn()
    network.cut(1, 2)
    await b.links.close()
    const again = await peer(2, {}, incarnation)
    start(again, incarnation, recoveredBatch, nonce)
    network.connect(1, 2)
    clock.turn()
    return [a, again]
  }

  it('is accepted if it still has everything that it reported', async () => {
    const [a, b] = await comeBack(4, 105)
    expect(a.events.slice(-2)).toEqual([
      ['down', 2],
      ['up', 2, 4],
    ])
    expect(b.events).toEqual([['up', 1, 1]])
  })

  it.each([
    ['has lost the end of its log', 4, 104, undefined, /durable through batch 105, but now ends at 104/],
    ['has an earlier incarnation', 2, 105, undefined, /incarnation 2 connected after incarnation 3/],
    ['is a clone with the same incarnation', 3, 105, 9, /another process also claims incarnation 3/],
  ])('is notified and then ignored if it %s', async (_, incarnation, recoveredBatch, nonce, detail) => {
    const [a, b] = await comeBack(incarnation, recoveredBatch, nonce)
    b.transport.send(1, Buffer.concat([head, Buffer.from([RecordKind.ping, 7])]))
    clock.turn()
    expect(a.events.at(-1)).toEqual(['down', 2])
    expect(a.links.isUp(2)).toBe(false)
    expect(b.events).toEqual([['outdated', 1, expect.stringMatching(detail)]])
    expect(b.links.isUp(1)).toBe(false)
    clock.advance(2_000)
    expect(a.transport.disconnected).toContain(2)
    expect([...a.fatal, ...b.fatal]).toEqual([])
  })
})
