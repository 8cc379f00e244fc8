/** So many ranges are looked at in a second, on average. */
const RANGES_PER_SEC = 1_000

/**
 * When to look at every range again: each second while they are few, the more rarely the more there are. So thousands of idle ones
 * cost next to nothing.
 */
export class SweepPace {
  /** A sweep is not due earlier than so long after the last one. */
  readonly #secondsMin: number
  #seconds = 0

  constructor(secondsMin = 1) {
    this.#secondsMin = secondsMin
  }

  /** To be called once a second: whether it is time for a sweep over `count` ranges. */
  isDue(count: number): boolean {
    this.#seconds++
    if (this.#seconds < this.#secondsMin || this.#seconds * RANGES_PER_SEC < count) return false
    this.#seconds = 0
    return true
  }
}
