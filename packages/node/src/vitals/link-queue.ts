/** One second of the link to a node on another host. */
export interface PeerSecond {
  /** Sent and received. */
  readonly bytes: number
  /** The quickest ping of the second. Infinity if no pong has come. */
  readonly leastMs: number
  /** The round trip without a queue. */
  readonly idleMs: number
}

/** A link that carries less in a second has only heartbeats and small requests. */
export const DATA_BYTES_MIN = 32_000
/** Jitter stays below this, or below a quarter of a long round trip. At 1 Gbit/s, it is 250 kB. */
const QUEUE_MS_MIN = 2
const QUEUE_SHARE_MIN = 1 / 4

/**
 * True if the node's own network link has a standing queue: even the quickest ping has waited, as
 * in CoDel (Nichols and Jacobson, 2012). Traffic of clients makes the pings of peers wait too.
 *
 * A queue on one path may be the peer's, so it takes all paths, and at least two. Idle paths are
 * left out if enough others carry data, because fair queueing lets their pings pass.
 */
export function isLinkQueued(peers: readonly PeerSecond[]): boolean {
  const busy = peers.filter(({ bytes }) => bytes >= DATA_BYTES_MIN)
  const witnesses = busy.length >= 2 ? busy : peers
  const isQueued = ({ leastMs, idleMs }: PeerSecond): boolean =>
    leastMs - idleMs >= Math.max(QUEUE_MS_MIN, QUEUE_SHARE_MIN * idleMs)
  return witnesses.length >= 2 && witnesses.every(isQueued)
}
