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
