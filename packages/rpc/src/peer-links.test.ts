import { beforeEach, describe, expect, it } from 'vitest'
import { RecordKind } from './codec/record.js'
import { head, heartbeat, LinkedPeers, type Peer, write, written } from './testing/linked-peers.js'

let net: LinkedPeers
beforeEach(() => {
  net = new LinkedPeers()
})

describe('a link', () => {
  it('comes up once, after the first pong', async () => {
    const [a, b] = [await net.peer(1), await net.peer(2)]
    net.network.connect(1, 2)
    expect(a.links.isUp(2)).toBe(false)
    expect(a.links.sendRaft(2, 1, heartbeat(1))).toBe(false)
    expect(a.links.sendRequest(2, write, () => {})).toBe(false)
    net.clock.turn()
    expect(a.links.isUp(2)).toBe(true)
    net.clock.advance(5_000)
    expect(a.events).toEqual([['up', 2, 1]])
    expect(b.events).toEqual([['up', 1, 1]])
  })

  it('never comes up if it works in only one direction', async () => {
    const [a, b] = [await net.peer(1), await net.peer(2)]
    b.transport.mode = 'dropping'
    net.network.connect(1, 2)
    net.clock.advance(900)
    expect(a.links.isUp(2) || b.links.isUp(1)).toBe(false)
    net.clock.advance(200)
    expect(a.transport.disconnected).toEqual([2])
    expect([...a.events, ...b.events]).toEqual([])
  })

  it('ignores pongs for pings that it never sent', async () => {
    const [a, b] = [await net.peer(1), await net.peer(2)]
    b.transport.mode = 'dropping'
    net.network.connect(1, 2)
    net.clock.turn()
    for (const sequence of [0, 2, 99]) {
      a.transport.handlers.onFrame(2, Buffer.from([...head, RecordKind.pong, sequence, 0, 0]))
      expect(a.links.isUp(2)).toBe(false)
    }
    a.transport.handlers.onFrame(2, Buffer.from([...head, RecordKind.pong, 1, 0, 0]))
    expect(a.links.isUp(2)).toBe(true)
  })

  it('goes down and settles its calls before a newer incarnation replaces it', async () => {
    const [a] = await net.pair()
    const replies: unknown[] = []
    a.links.sendRequest(2, write, (reply) => replies.push(reply))
    a.transport.handlers.onUp(2, 7)
    expect(replies).toEqual([undefined])
    net.clock.turn()
    expect(a.events).toEqual([
      ['up', 2, 1],
      ['down', 2],
      ['up', 2, 7],
    ])
  })

  it('goes down after a second without a pong', async () => {
    const [a, b] = await net.pair()
    net.clock.advance(10_000)
    b.transport.mode = 'dropping'
    net.clock.advance(690)
    expect(a.events).toEqual([['up', 2, 1]])
    net.clock.advance(700)
    expect(a.events).toEqual([
      ['up', 2, 1],
      ['down', 2],
    ])
    expect(a.transport.disconnected).toEqual([2])
    expect(a.links.sendRaft(2, 1, heartbeat(1))).toBe(false)
  })

  it('sends one frame per 400 ms when idle, and piggybacks pings on heartbeats', async () => {
    const [one, two] = await net.pair()
    net.clock.advance(3_000)
    const framesSent = (): number => one.links.stats.framesSent + two.links.stats.framesSent
    const before = framesSent()
    net.clock.advance(30_000)
    expect(framesSent() - before).toBe(150)
    const framesOfBeats = (beats: number): number => {
      const start = framesSent()
      for (let beat = 0; beat < beats; beat++) {
        one.links.sendRaft(2, 5, heartbeat(beat))
        net.clock.advance(50)
        two.links.sendRaft(1, 5, heartbeat(beat))
        net.clock.advance(250)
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
      net = new LinkedPeers(net.clock)
      // With a node's limits for a client, no ping is due in time to carry a pong.
      const [a, b] = [await net.peer(1), await net.peer(2, { pingIntervalMs: 1_000, silentMs: 10_000 })]
      net.network.connect(1, 2)
      net.clock.advance(250)
      a.links.sendRequest(2, write, () => {})
      net.clock.turn()
      b.requests[0]!.reply(written)
      net.clock.advance(quietMs)
      const send = b.transport.send.bind(b.transport)
      b.transport.send = (to, frame) => {
        net.clock.after(450, () => send(to, frame))
        return true
      }
      net.clock.advance(2_000)
      expect(a.events, `after ${quietMs} ms`).toEqual([['up', 2, 1]])
    }
  })

  it('extends the timeout for a while for a peer that was back soon after its silence', async () => {
    const [a, b] = [await net.peer(1), await net.peer(2, { silentMs: 60_000 })]
    net.network.connect(1, 2)
    net.clock.turn()
    const survivesSilence = (ms: number): boolean => {
      b.transport.mode = 'dropping'
      net.clock.advance(ms)
      const isUp = a.links.isUp(2)
      b.transport.mode = 'open'
      if (!isUp) net.network.connect(1, 2)
      net.clock.advance(1_000)
      return isUp
    }
    expect([survivesSilence(2_000), survivesSilence(2_000)]).toEqual([false, true])
    net.clock.advance(30_000)
    expect(survivesSilence(2_000)).toBe(false)
  })

  it('waits four round trips for a pong while they are long', async () => {
    const [a, b] = [await net.peer(1), await net.peer(2, { silentMs: 60_000 })]
    net.network.connect(1, 2)
    const send = b.transport.send.bind(b.transport)
    const survivesSilenceAfter = (delayMs: number): boolean => {
      b.transport.send = (to, frame) => {
        net.clock.after(delayMs, () => send(to, frame))
        return true
      }
      net.clock.advance(15_000)
      b.transport.mode = 'dropping'
      net.clock.advance(1_200)
      b.transport.mode = 'open'
      return a.links.isUp(2)
    }
    expect([survivesSilenceAfter(600), survivesSilenceAfter(200)]).toEqual([true, false])
  })

  it('waits four seconds for a pong while other frames keep arriving', async () => {
    const [a, b] = [await net.peer(1), await net.peer(2, { silentMs: 60_000 })]
    net.network.connect(1, 2)
    net.clock.advance(1_000)
    a.transport.mode = 'dropping'
    const isUpAfter = (ms: number): boolean => {
      for (let i = 0; i < ms / 100; i++) {
        b.links.sendRaft(1, 5, heartbeat(1))
        net.clock.advance(100)
      }
      return a.links.isUp(2)
    }
    expect([isUpAfter(3_000), isUpAfter(1_500)]).toEqual([true, false])
  })

  it('sends a pong in its next turn if its turns are long', async () => {
    const [a, b] = await net.pair({ pingIntervalMs: 60_000, silentMs: 120_000 })
    a.transport.send(2, Uint8Array.of(...head, RecordKind.ping, 2))
    net.clock.turn()
    const before = b.links.stats.framesSent
    net.clock.stall(600)
    net.clock.advance(10)
    expect(b.links.stats.framesSent).toBe(before + 1)
  })

  it('survives a stall of its own process', async () => {
    const [a] = await net.pair()
    net.clock.advance(1_000)
    net.clock.stall(30_000)
    net.clock.advance(5_000)
    expect(a.events).toEqual([['up', 2, 1]])
  })

  it('reports a lost connection once, and comes back up after a reconnect', async () => {
    const [a] = await net.pair()
    net.network.cut(1, 2)
    net.network.connect(1, 2)
    net.clock.turn()
    expect(a.events).toEqual([
      ['up', 2, 1],
      ['down', 2],
      ['up', 2, 1],
    ])
  })

  it('reports a refused dial', async () => {
    const [a] = await net.pair()
    a.transport.handlers.onRefused(2)
    expect(a.events.at(-1)).toEqual(['gone', 2])
  })
})

describe('a restarted peer', () => {
  const start = (node: Peer, incarnation: number, recoveredBatch: number, nonce = incarnation): void =>
    node.links.identify({ clusterId: 'c', nodeId: node.node, incarnation }, { recoveredBatch, nonce })

  /** Node 2 reports batch 105 as durable, stops, and reconnects with the given boot. */
  async function comeBack(incarnation: number, recoveredBatch: number, nonce?: number): Promise<[Peer, Peer]> {
    const [a, b] = [await net.peer(1), await net.peer(2, {}, 3)]
    start(a, 1, 0)
    start(b, 3, 100)
    net.network.connect(1, 2)
    net.clock.turn()
    b.durableBatch = 105
    b.links.sendRaft(1, 7, heartbeat(1))
    net.clock.turn()
    net.network.cut(1, 2)
    await b.links.close()
    const again = await net.peer(2, {}, incarnation)
    start(again, incarnation, recoveredBatch, nonce)
    net.network.connect(1, 2)
    net.clock.turn()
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
    net.clock.turn()
    expect(a.events.at(-1)).toEqual(['down', 2])
    expect(a.links.isUp(2)).toBe(false)
    expect(b.events).toEqual([['outdated', 1, expect.stringMatching(detail)]])
    expect(b.links.isUp(1)).toBe(false)
    net.clock.advance(2_000)
    expect(a.transport.disconnected).toContain(2)
    expect([...a.fatal, ...b.fatal]).toEqual([])
  })
})
