const REST_MS_PER_RANGE = 0.5
const IDLE_MS_PER_RANGE = 32 * REST_MS_PER_RANGE
const IDLE_MS_MAX = 180_000

/**
 * When the placement driver is to look at the cluster again after a round in which nothing was left to do: the later the more ranges
 * there are, so that ten thousand idle ones cost next to nothing, and later still while there is nothing new. Then time alone can ask
 * for something, and it does not hurry.
 */
export class DecisionPace {
  #restsUntilMs = Number.NEGATIVE_INFINITY
  #idlesUntilMs = Number.NEGATIVE_INFINITY
  #outlook = ''

  /** `outlook` is asked for where it matters: a text that is the same as long as there is nothing new. */
  isDue(nowMs: number, outlook: () => string): boolean {
    return nowMs >= this.#restsUntilMs && (nowMs >= this.#idlesUntilMs || outlook() !== this.#outlook)
  }

  /** Nothing was left to do. Without an outlook, something may be soon although there is nothing new. */
  rest(nowMs: number, ranges: number, outlook: string | undefined): void {
    this.#restsUntilMs = nowMs + REST_MS_PER_RANGE * ranges
    if (outlook === undefined) return
    this.#idlesUntilMs = nowMs + Math.min(IDLE_MS_MAX, IDLE_MS_PER_RANGE * ranges)
    this.#outlook = outlook
  }

  wake(): void {
    this.#restsUntilMs = this.#idlesUntilMs = Number.NEGATIVE_INFINITY
  }
}
