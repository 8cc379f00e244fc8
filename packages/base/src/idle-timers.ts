import { type Clock, everyTick, type Timer } from './clock.js'
import { IDLE_INTERVAL_MS } from './timeouts/keep-alives.js'

/**
 * The number of intervals without work after which idle mode begins. Together they outlast the
 * polls that follow a write, such as the placement driver's.
 */
const QUIET_INTERVALS = 3

interface PostponedTimer {
  readonly dueMs: number
  readonly callback: () => void
  /** Set once idle mode has ended. */
  timer: Timer | undefined
}

/**
 * The routine timers of a node or client, which slow down while it is idle.
 *
 * They normally run on time. After {@link allow} and some seconds without work, the owner
 * enters *idle mode*: the timers are coalesced, and run only once per idle interval. They never
 * stop, so a missing call of {@link wake} delays work but cannot lose it. Deadlines and retries
 * belong on the clock instead.
 *
 * The idle interval must stay below the timeouts that these timers satisfy, such as the five
 * seconds after which the oracle forgets a reporter.
 */
export class IdleTimers {
  readonly #clock: Clock
  readonly #postponed = new Set<PostponedTimer>()
  #isIdle = false
  #quietIntervals = 0
  #endedAtMs = Number.NEGATIVE_INFINITY
  /** When timers that were put off last got their turn. */
  #releasedAtMs = Number.NEGATIVE_INFINITY

  constructor(clock: Clock) {
    this.#clock = clock
  }

  get isIdle(): boolean {
    return this.#isIdle
  }

  /**
   * The end of the last idle period, or the present during one. A silence before it means nothing.
   */
  get idleUntilMs(): number {
    return this.#isIdle ? this.now() : this.#endedAtMs
  }

  /**
   * Allows idle mode from now on, except while `hasWork` returns true. That is checked once per
   * interval.
   */
  allow(hasWork: () => boolean): Timer {
    return everyTick(this.#clock, IDLE_INTERVAL_MS, () => {
      this.#quietIntervals++
      if (!hasWork() && this.#quietIntervals >= QUIET_INTERVALS) this.#begin()
      else if (this.#isIdle) this.#end()
    })
  }

  /** Ends idle mode, or postpones it. It is cheap enough for every request. */
  wake(): void {
    this.#quietIntervals = 0
    if (this.#isIdle) this.#end()
  }

  now(): number {
    return this.#clock.now()
  }

  /** Like `Clock.after`, but in idle mode the callback also waits for the idle interval. */
  after(delayMs: number, callback: () => void): Timer {
    if (!this.#isIdle) return this.#clock.after(delayMs, callback)
    const postponed: PostponedTimer = { dueMs: this.now() + delayMs, callback, timer: undefined }
    this.#postponed.add(postponed)
    return {
      cancel: () => {
        this.#postponed.delete(postponed)
        postponed.timer?.cancel()
      },
    }
  }

  /**
   * The wait for the idle interval does not count as lateness, so no monitor takes it for a stall.
   */
  everyTick(tickMs: number, action: (lateMs: number) => void): Timer {
    return everyTick(this, tickMs, (lateMs) => action(Math.min(lateMs, this.now() - this.#releasedAtMs)))
  }

  #begin(): void {
    const nowMs = this.now()
    this.#isIdle = true
    // A callback may cancel the others, or end idle mode.
    for (const postponed of [...this.#postponed]) {
      if (postponed.dueMs > nowMs || !this.#postponed.delete(postponed)) continue
      this.#releasedAtMs = this.now()
      postponed.callback()
    }
  }

  #end(): void {
    const nowMs = this.now()
    this.#isIdle = false
    this.#endedAtMs = nowMs
    this.#releasedAtMs = nowMs
    for (const postponed of this.#postponed) {
      postponed.timer = this.#clock.after(Math.max(0, postponed.dueMs - nowMs), postponed.callback)
    }
    this.#postponed.clear()
  }
}
