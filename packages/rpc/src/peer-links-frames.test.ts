import { CordilleraError, InvariantViolation, sleep } from '@cordillera/base'
import { ENTRY_HEADER_BYTES, type Message, sealEntry } from '@cordillera/raft-core'
import { beforeEach, describe, expect, it } from 'vitest'
import { FRAME_FLUSH_BYTES } from './codec/record.js'
import type { PeerLinks } from './peer-links.js'
import type { RangeRequest } from './range-request.js'
import { head, heartbeat, LinkedPeers, terms, write } from './testing/linked-peers.js'

let net: LinkedPeers
beforeEach(() => {
  net = new LinkedPeers()
})

describe('frames', () => {
  it('batch all messages of a turn in order', async () => {
    const [a, b] = await net.pair()
    a.transport.sent.length = 0
    for (let i = 1; i <= 50; i++) expect(a.links.sendRaft(2, i, heartbeat(i))).toBe(true)
    expect(a.transport.sent.length).toBe(0)
    net.clock.turn()
    expect(a.transport.sent.length).toBe(1)
    expect(b.events.slice(1)).toEqual(Array.from({ length: 50 }, (_, i) => ['raft', 1, i + 1, i + 1]))
  })

  it('are sent after one turn if that turn was long', async () => {
    const [a] = await net.pair()
    a.transport.sent.length = 0
    a.links.sendRaft(2, 1, heartbeat(1))
    net.clock.step()
    expect(a.transport.sent.length).toBe(0)
    net.clock.turn()
    a.links.sendRaft(2, 1, heartbeat(2))
    net.clock.stall(20)
    net.clock.step()
    expect(a.transport.sent.length).toBe(2)
  })

  it('are sent at once when they are large or flushed', async () => {
    const [a, b] = await net.pair()
    const large = { ...write, block: Buffer.alloc(FRAME_FLUSH_BYTES) } as RangeRequest
    // Open the window first.
    for (let i = 0; i < 2; i++) a.links.sendRequest(2, large, () => {})
    net.clock.turn()
    a.transport.sent.length = b.requests.length = 0
    for (let i = 0; i < 3; i++) a.links.sendRequest(2, large, () => {})
    expect(a.transport.sent.length).toBe(3)
    a.links.sendRaft(2, 1, heartbeat(1))
    a.links.flush()
    expect(a.transport.sent.length).toBe(4)
    net.clock.turn()
    expect(a.transport.sent.length).toBe(4)
    expect(b.requests.length).toBe(3)
    expect(b.events.at(-1)).toEqual(['raft', 1, 1, 1])
  })

  it('are sent at once for timestamp requests and oracle confirmations', async () => {
    const turnsOf = async (send: (links: PeerLinks) => void): Promise<number> => {
      const [a] = await net.pair()
      a.transport.sent.length = 0
      send(a.links)
      let turns = 0
      const count = (): void => {
        if (a.transport.sent.length > 0) return
        turns++
        net.clock.defer(count)
      }
      count()
      net.clock.turn()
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
    const [a] = await net.pair()
    await net.peer(3)
    net.network.connect(1, 3)
    net.clock.turn()
    a.transport.sent.length = 0
    const perTurn: number[] = []
    const count = (): void => {
      perTurn.push(a.transport.sent.length)
      if (perTurn.length < 6) net.clock.defer(count)
    }
    a.links.sendRaft(3, 7, heartbeat(1))
    a.links.sendRequest(2, terms(1), () => {})
    count()
    net.clock.turn()
    expect(perTurn).toEqual([1, 1, 1, 2, 2, 2])
  })

  it('that are malformed only drop the connection', async () => {
    const [a, b] = await net.pair()
    b.transport.handlers.onFrame(1, Buffer.from([...head, 255, 1]))
    b.transport.handlers.onFrame(1, Buffer.from([0, 0]))
    expect(b.transport.disconnected).toEqual([1])
    net.clock.turn()
    expect(b.events.at(-1)).toEqual(['down', 1])
    expect(a.events.at(-1)).toEqual(['down', 2])
    expect([...a.fatal, ...b.fatal]).toEqual([])
  })

  it('are read on after a handler throws, unless the error is CORRUPT', async () => {
    const [a, b] = await net.pair()
    const seen: number[] = []
    b.handlers.onRaft = (_from, rangeId) => {
      seen.push(rangeId)
      if (rangeId === 1) throw new CordilleraError('CLOSED')
      if (rangeId === 2) throw new InvariantViolation('broken')
      if (rangeId === 4) throw new CordilleraError('CORRUPT')
    }
    for (let i = 1; i <= 6; i++) a.links.sendRaft(2, i, heartbeat(1))
    net.clock.turn()
    expect(seen).toEqual([1, 2, 3, 4])
    expect(b.fatal).toEqual([expect.any(InvariantViolation)])
    expect(b.transport.disconnected).toEqual([1])
  })

  it('wait in order while the transport is full, and new sends are refused', async () => {
    const [a, b] = await net.pair()
    a.transport.mode = 'full'
    expect(a.links.sendRaft(2, 1, heartbeat(1))).toBe(true)
    a.links.flush()
    expect(a.links.sendRaft(2, 2, heartbeat(2))).toBe(false)
    expect(a.links.sendRequest(2, write, () => {})).toBe(false)
    await expect(a.links.callRpc(2, 'm', null, 10)).rejects.toMatchObject({ code: 'UNAVAILABLE' })
    a.transport.mode = 'open'
    net.clock.advance(100)
    expect(a.links.sendRaft(2, 3, heartbeat(3))).toBe(true)
    net.clock.turn()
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
    const [a, b] = await net.pair()
    for (const request of [large(200_000), large(2), large(3, 5)]) a.links.sendRequest(2, request, () => {})
    net.clock.turn()
    expect(b.requests.map(({ request }) => request.kind === 'write' && request.block.length)).toEqual([3, 200_000, 2])
  })

  it('refuses large appends, and drops empty ones that would only wait', async () => {
    const [a, b] = await net.pair({ backlogBytesMax: 400_000 })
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
    net.clock.turn()
    expect(b.events.slice(1).map((event) => (event as number[])[3])).toEqual([6, 5, 1])
  })

  it('shares one limit with 49 others, and leaves half of it to Raft', async () => {
    const [backlogBytesMax, bytes] = [4 << 20, 100_000]
    const { links } = await net.peer(1, { backlogBytesMax })
    const nodes = Array.from({ length: 50 }, (_, i) => i + 2)
    for (const node of nodes) net.network.connect(1, (await net.peer(node)).node)
    net.clock.turn()
    const replies: unknown[] = []
    for (const node of nodes)
      for (let i = 0; i < 3; i++) links.sendRequest(node, large(bytes), (reply) => replies.push(reply))
    expect(links.stats.backlogBytes).toBeLessThan(backlogBytesMax / 2 + bytes)
    // A link that takes all it can still leaves room for the next ones.
    const sent = nodes.map((node) => nodes.findIndex(() => !links.sendRaft(node, 4, append(1, bytes))))
    expect(sent.slice(0, 6)).toEqual([11, 4, 1, 1, 1, 1])
    expect(links.stats.backlogBytes).toBeLessThan(backlogBytesMax + 2 * bytes)
    expect(links.sendRaft(51, 5, append(1, 100))).toBe(true)
    net.network.cut(1, 2)
    net.clock.turn()
    expect(replies.at(-1)).toMatchObject({ reason: 'overloaded' })
    expect(links.stats.backlogBytes).toBe(0)
  })

  it.each(['request', 'answer'])('does not time out an RPC whose %s is on its way', async (slow) => {
    const [a, b] = await net.pair({ silentMs: 60_000 })
    const body = new Uint8Array(200_000)
    b.handlers.onRpc = async () => (slow === 'answer' ? body : 'ok')
    const answer = a.links.callRpc(2, 'm', slow === 'request' ? body : null, 100)
    a.links.flush()
    // Without echoes, the data stays in the backlog.
    const receiver = slow === 'request' ? b : a
    receiver.transport.mode = 'full'
    await net.clock.run(sleep(net.clock, 5_000))
    expect([a.links.isBackedUp(2), b.links.isBackedUp(1)]).toContain(true)
    receiver.transport.mode = 'open'
    await expect(net.clock.run(answer)).resolves.toBeDefined()
  })

  it('times out an RPC that has left, although a later one still waits', async () => {
    const [a, b] = await net.pair({ silentMs: 60_000 })
    b.handlers.onRpc = () => new Promise(() => {})
    const failed: number[] = []
    const callRpc = (id: number) => a.links.callRpc(2, 'm', new Uint8Array(200_000), 100).catch(() => failed.push(id))
    void callRpc(1)
    net.clock.turn()
    b.transport.mode = 'full'
    for (let id = 2; id < 10; id++) void callRpc(id)
    await net.clock.run(sleep(net.clock, 1_000))
    expect(failed).toContain(1)
    expect(failed).not.toContain(9)
  })
})
