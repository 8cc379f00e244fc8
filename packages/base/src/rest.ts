import { type Clock, everyTick, type Timer } from './clock.js'

/**
 * The interval of all routine timers during a rest. It must stay below the timeouts that these
 * timers satisfy. The shortest is the five seconds after which the oracle forgets a reporter.
 */
export const BEAT_MS = 4_000
/**
 * The number of beats without work after which a rest begins. Together they outlast the polls that
 * follow a write, such as the placement driver's.
 */
const QUIET_BEATS = 3

interface PutOff {
  readonly dueMs: number
  readonly callback: () => void
  /** Set once the rest has ended. */
  timer: Timer | undefined
}

/**
 * Lets an idle node or client rest, by slowing down its routine timers (decision 0003).
 *
 * They normally run on time. After {@link allow} and some seconds without work, the owner
 * *rests*: its routine timers only run at a common beat. They never stop, so a missing call of
 * {@link wake} delays work but cannot lose it. Deadlines and retries belong on the clock instead.
 */
export class Rest {
  readonly #clock: Clock
  readonly #putOff = new Set<PutOff>()
  #isResting = false
  #quietBeats = 0
  #endedAtMs = Number.NEGATIVE_INFINITY
  /** When timers that were put off last got their turn. */
  #releasedAtMs = Number.NEGATIVE_INFINITY

  constructor(clock: Clock) {
    this.#clock = clock
  }

  get isResting(): boolean {
    return this.#isResting
  }

  /** The end of the last rest, or the present during one. A silence before it means nothing. */
  get restedUntilMs(): number {
    return this.#isResting ? this.now() : this.#endedAtMs
  }

  /** Allows rests from now on, except while `hasWork` returns true. It is asked at every beat. */
  allow(hasWork: () => boolean): Timer {
    return everyTick(this.#clock, BEAT_MS, () => {
      this.#quietBeats++
      if (!hasWork() && this.#quietBeats >= QUIET_BEATS) this.#begin()
      else if (this.#isResting) this.#end()
    })
  }

  /** Ends a rest, or postpones the next one. It is cheap enough for every request. */
  wake(): void {
    this.#quietBeats = 0
    if (this.#isResting) this.#end()
  }

  now(): number {
    return this.#clock.now()
  }

  /** Like `Clock.after`, but during a rest the callback also waits for a beat. */
  after(delayMs: number, callback: () => void): Timer {
    if (!this.#isResting) return this.#clock.after(delayMs, callback)
    const putOff: PutOff = { dueMs: this.now() + delayMs, callback, timer: undefined }
    this.#putOff.add(putOff)
    return {
      cancel: () => {
        this.#putOff.delete(putOff)
        putOff.timer?.cancel()
      },
    }
  }

  /** The wait for a beat does not count as lateness, so no monitor takes it for a stall. */
  everyTick(tickMs: number, action: (lateMs: number) => void): Timer {
    return everyTick(this, tickMs, (lateMs) => action(Math.min(lateMs, this.now() - this.#releasedAtMs)))
  }

  #begin(): void {
    const nowMs = this.now()
    this.#isResting = true
    // A callback may cancel the others, or end the rest.
    for (const putOff of [...this.#putOff]) {
      if (putOff.dueMs > nowMs || !this.#putOff.delete(putOff)) continue
      this.#releasedAtMs = this.now()
      putOff.callback()
    }
  }

  #end(): void {
    const nowMs = this.now()
    this.#isResting = false
    this.#endedAtMs = nowMs
    this.#releasedAtMs = nowMs
    for (const putOff of this.#putOff) {
      putOff.timer = this.#clock.after(Math.max(0, putOff.dueMs - nowMs), putOff.callback)
    }
    this.#putOff.clear()
  }
}
