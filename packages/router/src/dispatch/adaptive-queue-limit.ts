/**
 * After this long, a range without a leader is *lost*, and a waiting operation is *late*. A healthy
 * write takes far less, and most of HTTP's default timeout of 5 s is still left.
 */
export const LATE_MS = 500
/**
 * An overloaded queue may hold as much as it finishes in this time. The calls that it admits are
 * then likely to finish before their timeout.
 */
export const QUEUE_MS = 2_000
/** The time constant of a queue's average rate. */
export const RECENT_MS = 1_000
/** A queue may always grow by this much, because so few calls often arrive together by chance. */
export const BURST_MIN = 16

/**
 * Limits a queue to what it has lately finished, but only during an overload.
 *
 * A long queue alone is no overload, because it also follows a pause, and a fixed number of callers
 * can keep it long. In an overload, the queue grows although it gets replies, or its calls time out.
 */
export class AdaptiveQueueLimit {
  /** The calls that finish in `RECENT_MS`, as a moving average at the time of the last reply. */
  #finished = 0
  #finishedAtMs = Number.NEGATIVE_INFINITY
  /** The length of the queue when its replies became slow. */
  #baseline = 0
  #hasTimedOut = false
  #activeUntilMs = Number.NEGATIVE_INFINITY
  /**
   * The most that it has finished in `RECENT_MS`, since the overload began or a call timed out. The
   * limit stays above it, because a shorter queue cannot make a slow disk answer sooner.
   */
  #floor = 0

  onFinished(count: number, nowMs: number): void {
    if (count === 0) return
    // A large reply is the work of the whole gap before it, and would otherwise overstate the rate.
    const gap = Math.min(nowMs - this.#finishedAtMs, QUEUE_MS) / RECENT_MS
    this.#finished = this.finishedLately(nowMs) + count * (gap > 0 ? -Math.expm1(-gap) / gap : 1)
    this.#finishedAtMs = nowMs
    this.#floor = Math.max(this.#floor, this.#finished)
  }

  /** Any timeout is a sign of an overload, but only one that has failed calls lowers the limit. */
  onTimedOut(failedCalls: number, nowMs: number): void {
    this.#hasTimedOut = true
    if (failedCalls === 0) return
    this.#finished = this.finishedLately(nowMs)
    this.#finishedAtMs = nowMs
    this.#floor = 0
  }

  /** It falls while no reply arrives. */
  finishedLately(nowMs: number): number {
    return this.#finished * Math.exp((this.#finishedAtMs - nowMs) / RECENT_MS)
  }

  isActive(nowMs: number): boolean {
    return nowMs < this.#activeUntilMs
  }

  /** Forgets the growth so far, because the queue is fast, empty or paused. */
  resetGrowth(waiting: number): void {
    this.#baseline = waiting
    this.#hasTimedOut = false
  }

  /** `isSlow` means that slow replies have kept coming, which rules out a single pause. */
  measure(waiting: number, isSlow: boolean, nowMs: number): void {
    const hasGrown = waiting - this.#baseline >= Math.max(BURST_MIN, this.#finished)
    if (isSlow && (hasGrown || this.#hasTimedOut)) {
      if (!this.isActive(nowMs)) this.#floor = 0
      this.#activeUntilMs = nowMs + QUEUE_MS
    }
    this.#hasTimedOut = false
  }

  /** True if a further call must be refused. Each refusal keeps the limit active. */
  refuses(waiting: number, distanceMs: number, nowMs: number): boolean {
    if (!this.isActive(nowMs)) return false
    const fitting = (this.#finished * (QUEUE_MS + distanceMs)) / RECENT_MS
    if (waiting <= Math.max(1, this.#floor, fitting)) return false
    this.#activeUntilMs = nowMs + QUEUE_MS
    return true
  }
}
