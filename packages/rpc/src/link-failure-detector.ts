export interface FailureDetectorLimits {
  readonly pingIntervalMs: number
  /** The link is dropped after this long without a pong, unless the peer has an excuse. */
  readonly silentMs: number
  /** A client could send anything to keep its link. So only a node's word is an excuse. */
  readonly isTrusted: boolean
}

/** The state of the link at a tick. */
export interface LinkTickState {
  /** The longest recent round trip. */
  readonly peakMs: number
  /** This end has sent data that the peer has not confirmed. */
  readonly awaitsEcho: boolean
  /** Frames are `held` while this process raises its protocol, and `unread` for lack of memory. */
  readonly input: 'read' | 'held' | 'unread'
}

type Verdict = 'answering' | 'paused' | 'unread' | 'receiving' | 'sending' | 'distant' | 'slow' | 'silent'

/**
 * A pong waits to share a frame with other records, until a tick finds the previous pong older than
 * this. The peer counts silence from that pong, and TCP needs time to replace a lost packet.
 */
const PONG_INTERVAL_MS = 300
/** Replaces `silentMs` for this long after a node has said that it does not read from a client. */
const PAUSED_MS = 16_000
/** More bytes than this in one tick are data. Pings and pongs alone take far less. */
const DATA_BYTES_MIN = 1024
/** Data may stall for this fraction of `silentMs` and still excuse a missing pong. */
const DATA_GAP_FRACTION = 0.8
/** While data arrives, its sender may hear nothing but pings. So they come at least this often. */
const RECEIVING_PING_MS = 300
/**
 * A link still counts as backed up for this long, because its last data is in the kernel or on its
 * way.
 */
const BACKED_UP_MS = 1_000
/**
 * A peer that is known to be slow may be silent this many times as long, for {@link SLOW_PEER_MS}.
 * A larger factor would keep calls waiting on a dead node past HTTP's default timeout.
 */
const SLOW_PEER_FACTOR = 4
/** Long enough to work off a burst. Meanwhile, a peer that really dies is noticed later. */
const SLOW_PEER_MS = 30_000
/** A full link loses packets, and TCP needs a few round trips to replace them. */
const SILENT_ROUND_TRIPS = 4
const NEVER = Number.NEGATIVE_INFINITY

/**
 * The failure detector of one link. It says when to ping, and tells a slow peer from a dead one
 * (decision 0012). Its time is the sum of the ticks, so a stall of this process does not count
 * against the peer.
 */
export class LinkFailureDetector {
  readonly #limits: FailureDetectorLimits
  #nowMs = 0
  /** When each event last happened. */
  readonly #atMs = { pingSent: 0, pongSent: 0, pong: NEVER, frame: 0, data: NEVER, paused: NEVER, backlog: NEVER }
  #slowUntilMs = 0
  #bytesRead = 0

  constructor(limits: FailureDetectorLimits) {
    this.#limits = limits
  }

  on(event: 'pingSent' | 'pongSent' | 'pong' | 'frame' | 'data' | 'backlog'): void {
    this.#atMs[event] = this.#nowMs
  }

  /** The peer says that it has paused its socket, or that its data waits. */
  onClaim(claim: 'paused' | 'backlog'): void {
    if (this.#limits.isTrusted) this.#atMs[claim] = this.#nowMs
  }

  /** Takes the transport's count, once per tick. It shows progress within a large frame. */
  onBytesRead(bytes: number): void {
    if (bytes - this.#bytesRead >= DATA_BYTES_MIN) this.on('data')
    this.#bytesRead = bytes
  }

  /** The previous link was dropped although the peer was only slow. Reconnecting adds to its load. */
  expectSlowPeer(): void {
    this.#slowUntilMs = this.#nowMs + SLOW_PEER_MS
  }

  /** The peer's clock has run on while the tick was late, so that time brings the next pong closer. */
  tick(elapsedMs: number, lateMs: number): void {
    this.#nowMs += elapsedMs
    if (lateMs > elapsedMs) this.#atMs.pongSent -= lateMs
  }

  /** Returns the first reason to keep the link, or `silent`. */
  judge({ peakMs, awaitsEcho, input }: LinkTickState): Verdict {
    const { silentMs, isTrusted } = this.#limits
    const { pong, frame, data, paused } = this.#atMs
    const now = this.#nowMs
    const waitedMs = now - Math.max(0, pong)
    if (waitedMs < silentMs) return 'answering'
    if (now - paused < PAUSED_MS) return 'paused'
    if (pong === NEVER) return 'silent'
    // The rule for slow clients judges this peer.
    if (input === 'unread') return 'unread'
    // If the bandwidth falls, pings and pongs wait behind a window that has become too large. One end
    // sees this data arrive. The other end only sees that its peer is alive. That is enough, because
    // a peer that received nothing would drop the link and fall silent.
    if (input === 'read' && now - data <= DATA_GAP_FRACTION * silentMs) return 'receiving'
    if (input === 'read' && awaitsEcho && now - frame <= DATA_GAP_FRACTION * silentMs) return 'sending'
    if (waitedMs < SILENT_ROUND_TRIPS * peakMs) return 'distant'
    // While a node's frames keep arriving, its pong may only be late.
    const isSlow = (isTrusted && now - frame <= silentMs / 2) || now < this.#slowUntilMs
    return isSlow && waitedMs < SLOW_PEER_FACTOR * silentMs ? 'slow' : 'silent'
  }

  get wasBackedUp(): boolean {
    return this.#nowMs - this.#atMs.backlog < BACKED_UP_MS
  }

  get sincePingMs(): number {
    return this.#nowMs - this.#atMs.pingSent
  }

  /** True if data has arrived during the last tick, and its sender needs a sign of life. */
  mustPingSender(elapsedMs: number): boolean {
    return this.#nowMs - this.#atMs.data <= elapsedMs && this.sincePingMs >= RECEIVING_PING_MS
  }

  /** A ping waits one extra tick, so that a heartbeat with the same interval can carry it. */
  needsOwnFrame(owesPong: boolean): boolean {
    const isPongDue = owesPong && this.#nowMs - this.#atMs.pongSent > PONG_INTERVAL_MS
    return isPongDue || this.sincePingMs > this.#limits.pingIntervalMs
  }
}
