/**
 * A node with up to this many ranges may sweep every second. A higher rate would cost a larger node
 * more idle CPU time, and a lower one would make it notice changes later.
 */
export const SWEPT_PER_SEC = 1_000

/** Spaces out sweeps over all ranges, so that their average cost does not grow with the count. */
export class SweepSchedule {
  readonly #secondsMin: number
  #seconds = 0

  constructor(secondsMin = 1) {
    this.#secondsMin = secondsMin
  }

  /** Call once per second. Returns true when it is time to sweep `count` ranges. */
  isDue(count: number): boolean {
    this.#seconds++
    if (this.#seconds < this.#secondsMin || this.#seconds * SWEPT_PER_SEC < count) return false
    this.#seconds = 0
    return true
  }
}
