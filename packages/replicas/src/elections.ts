import type { Clock, RangeId } from '@cordillera/base'

export const ELECTIONS_WINDOW_MS = 15 * 60_000
const KEPT_PER_RANGE_MAX = 100

/**
 * Remembers when the ranges of a store lost a leader and elected another. A leader transfer also
 * raises the term, but does not count: every rolling restart makes several.
 */
export class Elections {
  readonly #clock: Clock
  readonly #times = new Map<RangeId, number[]>()

  constructor(clock: Clock) {
    this.#clock = clock
  }

  add(rangeId: RangeId): void {
    const earlier = this.#times.get(rangeId) ?? []
    this.#times.set(rangeId, [...earlier.slice(1 - KEPT_PER_RANGE_MAX), this.#clock.now()])
  }

  /** The times of each range's elections within the window, oldest first. Forgets older ones. */
  recent(): ReadonlyMap<RangeId, readonly number[]> {
    const fromMs = this.#clock.now() - ELECTIONS_WINDOW_MS
    for (const [rangeId, times] of this.#times) {
      while (times.length > 0 && times[0]! < fromMs) times.shift()
      if (times.length === 0) this.#times.delete(rangeId)
    }
    return this.#times
  }
}
