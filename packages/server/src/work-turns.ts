import type { Clock } from '@cordillera/base'

/**
 * Cuts long synchronous work (parsing a large batch, writing a page of a scan) into short turns.
 *
 * All such work together gets {@link TURN_MS} per round of the event loop, so Raft and other
 * requests can go on. Call `if (turns.isOver()) await turns.next()` between small steps.
 */
const TURN_MS = 5

export class WorkTurns {
  readonly #clock: Clock
  readonly #waiting: (() => void)[] = []
  #hasBegun = false
  #endsMs = 0

  constructor(clock: Clock) {
    this.#clock = clock
  }

  isOver(): boolean {
    const nowMs = this.#clock.now()
    if (this.#hasBegun) return nowMs >= this.#endsMs
    this.#hasBegun = true
    this.#endsMs = nowMs + TURN_MS
    this.#clock.defer(this.#onNextRound)
    return false
  }

  next(): Promise<void> {
    return new Promise((resolve) => this.#waiting.push(resolve))
  }

  readonly #onNextRound = (): void => {
    this.#hasBegun = false
    const resolve = this.#waiting.shift()
    if (resolve === undefined) return
    this.isOver()
    resolve()
  }
}
