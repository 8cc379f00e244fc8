import type { NodeId } from '@cordillera/base'
import { type PeerHandlers, refusingHandlers } from './peer-handlers.js'
import type { PeerLinkHost, PeerLinkLimits } from './peer-link.js'
import type { RangeReply, RangeRequest } from './range-call.js'

/** Clients are untrusted. Any other kind of message ends a client's connection. */
export interface ClientHandlers {
  onRangeRequest(client: NodeId, request: RangeRequest, reply: (reply: RangeReply) => void): void
  onAsk(client: NodeId, method: string, body: unknown): Promise<unknown>
}

/** A client may stall for longer than a node, but gets less of this node's memory. */
export const clientLinkLimits: PeerLinkLimits = {
  pingIntervalMs: 1_000,
  silentMs: 10_000,
  callsMax: 4_096,
  callBytesMax: 16 * 1024 * 1024,
  asksMax: 16,
  waitingBytesMax: 16 * 1024 * 1024,
}

export function clientLinkHost(host: PeerLinkHost, clients: ClientHandlers): PeerLinkHost {
  const handlers: PeerHandlers = {
    ...refusingHandlers,
    onRangeRequest: (client, request, reply) => clients.onRangeRequest(client, request, reply),
    onAsk: (client, method, body) => clients.onAsk(client, method, body),
    onFatal: host.handlers.onFatal,
  }
  return { ...host, handlers, limits: clientLinkLimits, lives: NO_LIVES }
}

/** Clients have no log to lose, and never restart under the same id. */
const NO_LIVES: PeerLinkHost['lives'] = { begin: () => undefined, onDurable: () => {} }
