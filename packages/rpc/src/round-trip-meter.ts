import { LinkTrafficSampler } from './link-traffic-sampler.js'

/** Pings whose pongs can still be timed. At the shortest interval, they cover over a second. */
const PINGS_KEPT = 8
/**
 * Long enough to include a ping that met no queue, and short enough to follow a change of route.
 */
const WINDOW_MS = 30_000
/** A peer may be silent for a few peaks. Without a cap, one stall would hide its death for long. */
const PEAK_MS_MAX = 1_000
/** The fraction of the peak that is left after a pong. It halves in about five seconds. */
const PEAK_KEPT = 0.95

/**
 * Estimates the network's part of a link's round trip, as the least time that a ping took in
 * the last 30 to 60 seconds. A mean would count the queues of busy processes as distance.
 */
export class RoundTripMeter {
  readonly sampler = new LinkTrafficSampler()
  /** The longest recent round trip, with queues and retransmissions. It is at most a second. */
  peakMs = 0
  readonly #sentAtMs = new Array<number>(PINGS_KEPT).fill(0)
  #newestPing = 0
  #windowEndMs = 0
  #leastMs = Number.POSITIVE_INFINITY
  #earlierLeastMs = Number.POSITIVE_INFINITY
  #leastEverMs = Number.POSITIVE_INFINITY

  /** Unlike {@link roundTripMs}, this does not grow while the link stays full. */
  get leastEverMs(): number {
    return Number.isFinite(this.#leastEverMs) ? this.#leastEverMs : 0
  }

  /** 0 until the first pong. */
  get roundTripMs(): number {
    const leastMs = Math.min(this.#leastMs, this.#earlierLeastMs)
    return Number.isFinite(leastMs) ? leastMs : 0
  }

  onPing(sequence: number, nowMs: number): void {
    this.sampler.onPing(sequence)
    this.#newestPing = sequence
    this.#sentAtMs[sequence % PINGS_KEPT] = nowMs
  }

  /** The peer kept the pong for `heldMs`, while it waited for a frame. */
  onPong(sequence: number, heldMs: number, nowMs: number): void {
    const isTimed = sequence > this.#newestPing - PINGS_KEPT
    const tookMs = isTimed ? nowMs - this.#sentAtMs[sequence % PINGS_KEPT]! - heldMs : undefined
    this.sampler.onPong(sequence, tookMs)
    this.peakMs = Math.min(PEAK_MS_MAX, Math.max(this.peakMs * PEAK_KEPT, tookMs ?? PEAK_MS_MAX))
    if (tookMs === undefined) return
    if (nowMs >= this.#windowEndMs) {
      this.#windowEndMs = nowMs + WINDOW_MS
      this.#earlierLeastMs = this.#leastMs
      this.#leastMs = Number.POSITIVE_INFINITY
    }
    this.#leastMs = Math.min(this.#leastMs, Math.max(0, tookMs))
    this.#leastEverMs = Math.min(this.#leastEverMs, this.#leastMs)
  }
}
