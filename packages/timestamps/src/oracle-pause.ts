import { type Clock, sleep, type Version } from '@cordillera/base'
import { TIMESTAMPS_PER_MS } from '@cordillera/ranges'

/** How often a wait looks at the wall clock, which can pass its timer. */
const CHECK_MS = 100

/**
 * The time in which a new oracle issues nothing, because its predecessor had reserved that time.
 * A standalone node reads at `bound` meanwhile. "Reads during the oracle's pause" in
 * `timestamp-order.ts` explains why that is right.
 */
export class OraclePause {
  /** The stored bound. No issued timestamp is above it, and every future one will be. */
  readonly bound: Version
  readonly #clock: Clock
  readonly #endsAtMs: number
  #now: Version = 0

  constructor(clock: Clock, bound: Version, lengthMs: number) {
    this.bound = bound
    this.#clock = clock
    this.#endsAtMs = clock.now() + lengthMs
  }

  /**
   * The present, which never goes back, and reaches `bound` when the pause ends. The wall clock
   * counts too, because an embedded node's own clock stands still while the application blocks it.
   */
  now(): Version {
    const counted = this.bound - (this.#endsAtMs - this.#clock.now()) * TIMESTAMPS_PER_MS
    this.#now = Math.max(this.#now, Math.floor(Math.max(counted, this.#clock.wallMs() * TIMESTAMPS_PER_MS)))
    return this.#now
  }

  /** Resolves once `time` has come. */
  async until(time: Version): Promise<void> {
    while (this.now() < time) {
      await sleep(this.#clock, Math.min(Math.ceil((time - this.#now) / TIMESTAMPS_PER_MS), CHECK_MS))
    }
  }
}
