import type { Timer } from '@cordillera/base'
import { SystemClock } from './system-clock.js'

/** While a timer is set, a running process reads the clock at least this often. */
const READ_EVERY_MS = 1_000
/** A longer gap between two readings means that the process did not run. */
const PAUSE_FROM_MS = 2_000
/** A pause counts a little, so that timers still fire in a process that blocks again and again. */
const COUNTED_PAUSE_MS = 100

/**
 * A clock that stands still while the application does not let it run: at a breakpoint, during long
 * synchronous work, or while the process is suspended. Otherwise every deadline would pass before
 * the database could answer. Code that needs an upper bound on elapsed time must not use this
 * clock.
 */
export class PauseAwareClock extends SystemClock {
  #readAtMs = super.now()
  #pausedMs = 0

  override now(): number {
    const realMs = super.now()
    const gapMs = realMs - this.#readAtMs
    if (gapMs > PAUSE_FROM_MS) this.#pausedMs += gapMs - COUNTED_PAUSE_MS
    this.#readAtMs = realMs
    return realMs - this.#pausedMs
  }

  /** `delayMs` may be infinite. */
  override after(delayMs: number, callback: () => void): Timer {
    const dueMs = this.now() + delayMs
    const onTimeout = (): void => {
      const leftMs = dueMs - this.now()
      if (leftMs > 0) timer = super.after(Math.min(leftMs, READ_EVERY_MS), onTimeout)
      else callback()
    }
    let timer = super.after(Math.min(delayMs, READ_EVERY_MS), onTimeout)
    return { cancel: () => timer.cancel() }
  }
}
