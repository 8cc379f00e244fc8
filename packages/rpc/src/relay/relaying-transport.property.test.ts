import { Buffer } from 'node:buffer'
import { type NodeId, silentLogger } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { PeerLinks } from '../peer-links.js'
import type { RangeReply, RangeRequest } from '../range-request.js'
import { MemoryNetwork } from '../testing/memory-network.js'

const NODES: readonly NodeId[] = [1, 2, 3, 4, 5]
const node = fc.constantFrom(...NODES)
const step = fc.record({
  what: fc.constantFrom('cut', 'heal', 'reset', 'fill', 'drain', 'drain'),
  from: node,
  to: node,
  calls: fc.array(fc.tuple(node, node), { minLength: 5, maxLength: 10 }),
  ms: fc.constantFrom(10, 100, 300, 1_500),
})

/** Calls carry increasing numbers, so that receivers can check their order. */
class RelayFixture {
  readonly clock = new ManualClock()
  readonly network = new MemoryNetwork(this.clock)
  readonly links = new Map<NodeId, PeerLinks>()
  readonly problems: string[] = []
  readonly #cut = new Set<string>()
  readonly #up = new Set<string>()
  readonly #lastHeard = new Map<string, number>()
  #calls = 0
  unanswered = 0

  async start(): Promise<void> {
    for (const self of NODES) {
      const handlers = {
        onRaft: () => {},
        onRangeRequest: (from: NodeId, request: RangeRequest, reply: (reply: RangeReply) => void) => {
          this.#record(`${from} to ${self}`, request)
          reply({ kind: 'written', outcomes: [1] })
        },
        onSnapshot: () => {},
        onRpc: async () => self,
        onLinkUp: (other: NodeId) => this.#check(!this.#up.has(`${self} ${other}`), 'up twice').add(`${self} ${other}`),
        onLinkDown: (other: NodeId) => this.#check(this.#up.delete(`${self} ${other}`), 'down twice'),
        onNodeGone: () => {},
        onOutdated: () => this.#check(false, 'outdated'),
        onOneShot: async (body: Uint8Array) => body,
        onFatal: (error: unknown) => this.#check(false, String(error)),
      }
      const transport = this.network.transport(self)
      const links = new PeerLinks({
        transport,
        clock: this.clock,
        logger: silentLogger,
        handlers,
        durableBatch: () => 0,
      })
      this.links.set(self, links)
      await links.start()
      links.setPeers(new Map(NODES.map((other) => [other, `node-${other}:1`])))
      links.identify({ clusterId: 'c', nodeId: self, incarnation: 1 }, { recoveredBatch: 0, nonce: self })
    }
  }

  cut(a: NodeId, b: NodeId): void {
    this.#cut.add(`${Math.min(a, b)}-${Math.max(a, b)}`)
    this.network.cut(a, b)
  }

  heal(a: NodeId, b: NodeId): void {
    this.#cut.delete(`${Math.min(a, b)}-${Math.max(a, b)}`)
  }

  healAll(): void {
    this.#cut.clear()
    for (const transport of this.network.nodes.values()) transport.mode = 'open'
  }

  /** Reconnects every pair that is not cut, then advances time. */
  pass(ms: number): void {
    for (const a of NODES) {
      for (const b of NODES) {
        if (a < b && !this.#cut.has(`${a}-${b}`) && !this.network.nodes.get(a)!.peers.has(b)) this.network.connect(a, b)
      }
    }
    this.clock.advance(ms)
  }

  call(from: NodeId, to: NodeId): void {
    const block = Buffer.from(String(++this.#calls))
    const isSent = this.links.get(from)!.sendRequest(to, { kind: 'write', rangeId: 4, count: 1, block }, () => {
      this.unanswered--
    })
    if (isSent) this.unanswered++
  }

  #record(way: string, request: RangeRequest): void {
    const call = request.kind === 'write' ? Number(Buffer.from(request.block).toString()) : 0
    this.#check(call > (this.#lastHeard.get(way) ?? 0), `call ${call} came late, or twice, from ${way}`)
    this.#lastHeard.set(way, call)
  }

  #check(isRight: boolean, problem: string): Set<string> {
    if (!isRight) this.problems.push(problem)
    return this.#up
  }
}

it('calls arrive in order and at most once under link failures, and all pairs reconnect', async () => {
  await fc.assert(
    fc.property(fc.array(step, { minLength: 40, maxLength: 80 }), async (steps) => {
      const world = new RelayFixture()
      await world.start()
      world.cut(1, 2)
      world.cut(3, 4)
      world.cut(2, 5)
      world.pass(2_000)
      for (const { what, from, to, calls, ms } of steps) {
        if (what === 'fill') world.network.nodes.get(from)!.mode = 'full'
        else if (what === 'drain') world.network.nodes.get(from)!.mode = 'open'
        else if (from !== to && what === 'cut') world.cut(from, to)
        else if (from !== to && what === 'heal') world.heal(from, to)
        else if (from !== to) world.network.cut(from, to)
        for (const [a, b] of calls) if (a !== b) world.call(a, b)
        world.pass(ms)
      }
      world.healAll()
      world.cut(1, 2)
      for (let i = 0; i < 60; i++) world.pass(100)
      for (const [self, links] of world.links) {
        for (const other of NODES) expect(other === self || links.isUp(other), `${self} to ${other}`).toBe(true)
      }
      expect(world.problems).toEqual([])
      expect(world.unanswered).toBe(0)
    }),
    { numRuns: 15 },
  )
})
