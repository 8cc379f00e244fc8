const PAUSE_MS_PER_RANGE = 0.5
const IDLE_MS_PER_RANGE = 32 * PAUSE_MS_PER_RANGE
const IDLE_MS_MAX = 180_000

/**
 * When the placement driver is to look at the cluster again after a round in which nothing was left to do: the later the more ranges
 * there are, so that ten thousand idle ones cost next to nothing, and later still while there is nothing new. Then time alone can ask
 * for something, and it does not hurry.
 */
export class DecisionPace {
  #pausedUntilMs = Number.NEGATIVE_INFINITY
  #idlesUntilMs = Number.NEGATIVE_INFINITY
  #fingerprint = ''

  /** `fingerprint` is asked for where it matters: a text that is the same as long as there is nothing new. */
  isDue(nowMs: number, fingerprint: () => string): boolean {
    return nowMs >= this.#pausedUntilMs && (nowMs >= this.#idlesUntilMs || fingerprint() !== this.#fingerprint)
  }

  /** Nothing was left to do. Without an outlook, something may be soon although there is nothing new. */
  pause(nowMs: number, ranges: number, fingerprint: string | undefined): void {
    this.#pausedUntilMs = nowMs + PAUSE_MS_PER_RANGE * ranges
    if (fingerprint === undefined) return
    this.#idlesUntilMs = nowMs + Math.min(IDLE_MS_MAX, IDLE_MS_PER_RANGE * ranges)
    this.#fingerprint = fingerprint
  }

  wake(): void {
    this.#pausedUntilMs = this.#idlesUntilMs = Number.NEGATIVE_INFINITY
  }
}
