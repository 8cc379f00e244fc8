import type { Clock } from './clock.js'

/**
 * A rate limiter. Chunks leave in order, each as soon as all earlier ones are paid for. The bytes
 * sent in any period exceed the rate by at most one burst ({@link BURST_MS}) and one chunk.
 */
export class TokenBucket {
  bytesPerSec: number
  /** When everything claimed so far is paid for. */
  #paidAtMs = Number.NEGATIVE_INFINITY

  constructor(bytesPerSec: number) {
    this.bytesPerSec = bytesPerSec
  }

  /** Returns how many milliseconds the caller must wait before it sends the chunk. */
  claim(bytes: number, nowMs: number): number {
    const leavesAtMs = Math.max(this.#paidAtMs, nowMs - BURST_MS)
    this.#paidAtMs = leavesAtMs + (bytes / this.bytesPerSec) * 1_000
    return Math.max(0, leavesAtMs - nowMs)
  }
}

/** Unused time is credited up to this limit, so that late timers cost no throughput. */
export const BURST_MS = 100

/** A request that arrives during a step waits for it. Smaller steps only cost more CPU time. */
const STEP_BYTES_MAX = 64 << 10
/** At a low rate, steps shrink so that the pause after one stays within 50 ms. */
const STEPS_PER_SEC_MIN = 20
/** Above this many steps a second, their overhead would keep a copy below its rate. */
const STEPS_PER_SEC_MAX = 1_000

/** Slows a bulk copy down to a rate. Without a rate, it never delays and allows any step. */
export class CopyRateLimiter {
  /** How much the copy should read or write at once. */
  readonly stepBytes: number
  readonly #clock: Pick<Clock, 'now'>
  readonly #bucket: TokenBucket

  constructor(clock: Pick<Clock, 'now'>, bytesPerSec = Number.POSITIVE_INFINITY) {
    this.#clock = clock
    this.#bucket = new TokenBucket(bytesPerSec)
    const bytes = Math.min(STEP_BYTES_MAX, bytesPerSec / STEPS_PER_SEC_MIN)
    this.stepBytes = Math.ceil(Math.max(bytes, bytesPerSec / STEPS_PER_SEC_MAX))
  }

  /** How long to wait before a step of this size. */
  delayMs(bytes: number): number {
    return this.#bucket.claim(bytes, this.#clock.now())
  }
}
