import type { NodeId } from '@cordillera/base'
import { type PeerHandlers, refusingHandlers } from './peer-handlers.js'
import type { PeerLinkHost, PeerLinkLimits } from './peer-link.js'
import type { RangeReply, RangeRequest } from './range-call.js'

/**
 * What a node does with what clients say. As `PeerHandlers`, except that clients are not trusted: they ask of ranges and
 * nothing else. A handler that throws `CORRUPT` ends the client's connection with that code; whatever is well formed and is no
 * client's business (Raft, snapshots, what nodes remember of each other) ends it before it gets here.
 */
export interface ClientHandlers {
  onRangeRequest(client: NodeId, request: RangeRequest, reply: (reply: RangeReply) => void): void
  onAsk(client: NodeId, method: string, body: unknown): Promise<unknown>
}

/**
 * A client may be busy with itself for longer than a node, and has less to say at one time. Replies that it does not read are
 * bounded well below what two nodes may owe each other.
 */
export const clientLinkLimits: PeerLinkLimits = {
  pingIntervalMs: 1_000,
  silentMs: 10_000,
  callsMax: 4_096,
  callBytesMax: 16 * 1024 * 1024,
  asksMax: 16,
  waitingBytesMax: 16 * 1024 * 1024,
}

/** The node's side of its links to clients, from that of its links to nodes. */
export function clientLinkHost(host: PeerLinkHost, clients: ClientHandlers): PeerLinkHost {
  const handlers: PeerHandlers = {
    ...refusingHandlers,
    onRangeRequest: (client, request, reply) => clients.onRangeRequest(client, request, reply),
    onAsk: (client, method, body) => clients.onAsk(client, method, body),
    onFatal: host.handlers.onFatal,
  }
  return { ...host, handlers, limits: clientLinkLimits, lives: NO_LIVES }
}

/** A client has no log that could have lost something, and does not come back as the one that it was. */
const NO_LIVES: PeerLinkHost['lives'] = { begin: () => undefined, onDurable: () => {} }
