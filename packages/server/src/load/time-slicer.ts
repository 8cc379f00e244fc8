import type { Clock } from '@cordillera/base'

/** Far below a Raft tick of 100 ms. Other requests wait this long in each turn. */
const SLICE_MS = 5

/**
 * Splits long synchronous work, such as parsing a batch, into time slices. All such work shares one
 * slice per event loop iteration, so Raft keeps ticking. Between small steps, call
 * `if (slicer.isOver()) await slicer.next()`.
 *
 * A small request must never wait here. Only one waiter continues per iteration, and admission does
 * not see the others.
 */
export class TimeSlicer {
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
    this.#endsMs = nowMs + SLICE_MS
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
