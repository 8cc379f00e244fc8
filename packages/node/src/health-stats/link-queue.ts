/** One second of the link to a node on another host. */
export interface PeerPingSample {
  /** Sent and received. */
  readonly bytes: number
  /** The quickest ping of the second. Infinity if no pong has come. */
  readonly leastMs: number
  /** The round trip without a queue. */
  readonly idleMs: number
  /** How long frames typically wait for the peer's process, as its latest pong has reported. */
  readonly peerLagMs: number
}

/** A link that carries less in a second has only heartbeats and small requests. */
export const DATA_BYTES_MIN = 32_000
/** Jitter stays below this, or below a quarter of a long round trip. At 1 Gbit/s, it is 250 kB. */
const QUEUE_MS_MIN = 2
const QUEUE_FRACTION_MIN = 1 / 4
/** A longer wait, or a second without a pong, counts as this much. Such a lag explains any wait. */
export const WAIT_MS_MAX = 1_000
/** A lag is a mean, so a ping that arrives as a stall begins waits about twice as long. */
const WAIT_PER_LAG = 2

/**
 * True if the node's own network link has a standing queue: even the quickest ping has waited, as
 * in CoDel (Nichols and Jacobson, 2012). Traffic of clients makes the pings of peers wait too.
 *
 * A queue on one path may be the peer's, so it takes all paths, and at least two. Idle paths are
 * left out if enough others carry data, because fair queueing lets their pings pass.
 *
 * A ping also waits for the processes at both ends, for example under a container's CPU limit. If
 * their lag explains the wait, the path says nothing about the link, and is left out too.
 */
export function isLinkQueued(peers: readonly PeerPingSample[], ownLagMs: number): boolean {
  const waitMs = ({ leastMs, idleMs }: PeerPingSample): number => Math.min(WAIT_MS_MAX, leastMs - idleMs)
  const isQueued = (peer: PeerPingSample): boolean =>
    waitMs(peer) >= Math.max(QUEUE_MS_MIN, QUEUE_FRACTION_MIN * peer.idleMs)
  const isDueToLag = (peer: PeerPingSample): boolean =>
    isQueued(peer) && waitMs(peer) <= WAIT_PER_LAG * Math.max(ownLagMs, peer.peerLagMs)
  const telling = peers.filter((peer) => !isDueToLag(peer))
  const busy = telling.filter(({ bytes }) => bytes >= DATA_BYTES_MIN)
  const witnesses = busy.length >= 2 ? busy : telling
  return witnesses.length >= 2 && witnesses.every(isQueued)
}
