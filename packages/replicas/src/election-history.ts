import type { Clock, LeaderChange, RangeId } from '@cordillera/base'

/**
 * Long enough for a person to run `doctor` after an incident, and short enough for old ones to
 * fade.
 */
export const ELECTIONS_WINDOW_MS = 15 * 60_000
/** Bounds the memory of a flapping range. Far fewer elections already mark it as unstable. */
const KEPT_PER_RANGE_MAX = 100
/** The node's health stats carry this list, so it keeps only the last few. */
const WON_MAX = 10

/**
 * Remembers when the ranges of a store lost a leader and elected another. A leader transfer also
 * raises the term, but does not count: every rolling restart makes several.
 */
export class ElectionHistory {
  /** The last leaderships that this store took over, oldest first. Includes transfers. */
  readonly won: (Pick<LeaderChange, 'rangeId' | 'kind'> & { readonly atMs: number })[] = []
  readonly #clock: Clock
  readonly #times = new Map<RangeId, number[]>()

  constructor(clock: Clock) {
    this.#clock = clock
  }

  onNewLeader(rangeId: RangeId, kind: LeaderChange['kind'], isLocal: boolean): void {
    const atMs = this.#clock.now()
    if (isLocal && this.won.push({ rangeId, kind, atMs }) > WON_MAX) this.won.shift()
    if (kind === 'transfer') return
    const earlier = this.#times.get(rangeId) ?? []
    this.#times.set(rangeId, [...earlier.slice(1 - KEPT_PER_RANGE_MAX), atMs])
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
