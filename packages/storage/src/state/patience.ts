import type { Clock, Timer, Version } from '@cordillera/base'

/**
 * Lets a flush for which nobody waits write late: once the safe point has passed everything that it brings, no snapshot sees
 * what that supersedes, and none of it has to be looked up, kept and collected again.
 */
export class Patience {
  readonly #clock: Clock
  #waiting: Waiting | undefined

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Resolves when the safe point is at `version`, after `msMax`, or with {@link end}, whichever is first. */
  wait(version: Version, msMax: number): Promise<void> {
    return new Promise((resolve) => {
      this.#waiting = { version, resolve, timer: this.#clock.after(msMax, () => this.end()) }
    })
  }

  onSafePoint(to: Version): void {
    if (this.#waiting !== undefined && to >= this.#waiting.version) this.end()
  }

  end(): void {
    const waiting = this.#waiting
    this.#waiting = undefined
    waiting?.timer.cancel()
    waiting?.resolve()
  }
}

interface Waiting {
  readonly version: Version
  readonly resolve: () => void
  readonly timer: Timer
}
