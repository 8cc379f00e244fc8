import { CLIENT_BODY_ITEMS_MAX, CLIENT_FRAME_BYTES_MAX } from './codec/record.js'
import { type PeerHandlers, refusingHandlers } from './peer-handlers.js'
import type { PeerLinkDeps, PeerLinkLimits } from './peer-link.js'

/** Clients are untrusted. Any other kind of message ends a client's connection. */
export type ClientHandlers = Pick<PeerHandlers, 'onRangeRequest' | 'onRpc'>

/** A client may stall for longer than a node, but gets less of this node's memory. */
const clientLinkLimits: PeerLinkLimits = {
  isTrusted: false,
  /** A node may have a thousand clients, so it pings each less often than a peer. */
  pingIntervalMs: 1_000,
  /** The application shares its event loop with the client, and may block it for seconds. */
  silentMs: 10_000,
  /** A quarter of a peer's limits, here and for the bytes. The largest command still fits. */
  requestsMax: 4_096,
  requestBytesMax: 16 * 1024 * 1024,
  /**
   * Each may carry a large body, and a node serves many clients, so each gets far fewer than a
   * peer.
   */
  rpcsMax: 16,
  bodyItemsMax: CLIENT_BODY_ITEMS_MAX,
  frameBytesMax: CLIENT_FRAME_BYTES_MAX,
  /** A thousand idle clients then keep at most 32 MiB of buffers. */
  writerBytesMax: 32 * 1024,
}

export function clientLinkDeps(deps: PeerLinkDeps, clients: ClientHandlers): PeerLinkDeps {
  const handlers: PeerHandlers = {
    ...refusingHandlers,
    onRangeRequest: (client, request, reply) => clients.onRangeRequest(client, request, reply),
    onRpc: (client, method, body) => clients.onRpc(client, method, body),
    onFatal: deps.handlers.onFatal,
  }
  return { ...deps, handlers, limits: clientLinkLimits, rollbacks: NO_HISTORY }
}

/** Clients have no log to lose, and never restart under the same id. */
const NO_HISTORY: PeerLinkDeps['rollbacks'] = { begin: () => undefined, onDurable: () => {} }
