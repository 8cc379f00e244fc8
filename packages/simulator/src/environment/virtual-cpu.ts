import type { Clock } from '@cordillera/base'

/**
 * A machine's CPU, as a queue of work. Code takes no virtual time, so a workload charges the cost
 * of its requests here, and waits for it.
 */
export class VirtualCpu {
  readonly #clock: Clock
  #chargedMs = 0
  #idleAtMs = 0

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** The total time that it has worked so far. */
  get busyMs(): number {
    return this.#chargedMs - this.#queuedMs
  }

  /** Queues work, and returns the time until it is done. */
  charge(workMs: number): number {
    this.#chargedMs += workMs
    this.#idleAtMs = this.#clock.now() + this.#queuedMs + workMs
    return this.#queuedMs
  }

  get #queuedMs(): number {
    return Math.max(0, this.#idleAtMs - this.#clock.now())
  }
}
