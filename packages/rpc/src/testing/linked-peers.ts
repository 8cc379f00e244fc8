import { type NodeId, silentLogger } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import type { Message } from '@cordillera/raft-core'
import { EMPTY_HEAD } from '../codec/record.js'
import type { PeerHandlers } from '../peer-handlers.js'
import type { PeerLinkLimits } from '../peer-link.js'
import { PeerLinks } from '../peer-links.js'
import type { RangeReply, RangeRequest } from '../range-request.js'
import { MemoryNetwork, type MemoryTransport } from './memory-network.js'

export const head = EMPTY_HEAD
export const heartbeat = (term: number): Message => ({
  kind: 'heartbeat',
  from: 1,
  to: 2,
  term,
  commitIndex: 3,
  quiesce: false,
})
export const terms = (rangeId: number): RangeRequest => ({ kind: 'terms', rangeId, rangeIds: [rangeId] })
export const write: RangeRequest = { kind: 'write', rangeId: 4, count: 1, block: Buffer.from('block') }
export const written: RangeReply = { kind: 'written', outcomes: [9] }
export const read = (count: number): RangeRequest => ({
  kind: 'read',
  rangeId: 4,
  epochVersion: 1,
  at: 0,
  byFollower: false,
  keys: new Array<string>(count).fill('k'),
})

export interface Peer {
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

/** Starts peers on one network in memory. */
export class LinkedPeers {
  readonly clock: ManualClock
  readonly network: MemoryNetwork

  constructor(clock = new ManualClock()) {
    this.clock = clock
    this.network = new MemoryNetwork(clock)
  }

  async peer(node: NodeId, limits: Limits = {}, incarnation = 1): Promise<Peer> {
    const transport = this.network.transport(node, incarnation)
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
      clock: this.clock,
      logger: silentLogger,
      handlers,
      limits,
      backlogBytesMax: limits.backlogBytesMax,
      durableBatch: () => peer.durableBatch,
    })
    await links.start()
    return Object.assign(peer, { node, links, transport, events, requests, fatal, handlers })
  }

  async pair(limits: Limits = {}): Promise<[Peer, Peer]> {
    const peers: [Peer, Peer] = [await this.peer(1, limits), await this.peer(2, limits)]
    this.network.connect(1, 2)
    this.clock.turn()
    return peers
  }
}
