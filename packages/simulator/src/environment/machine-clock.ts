import type { Clock, Timer } from '@cordillera/base'

/** Shorter timers pace requests and disks. Longer ones are Raft's ticks, pings and timeouts. */
const LONG_TIMER_MS = 50

/**
 * A machine's clock, which can pause, drift and jump. Callbacks that fall due during a pause run in
 * order after it, one per turn.
 */
export class MachineClock implements Clock {
  readonly #clock: Clock
  #rate = 1
  #sinceMs = 0
  #nowAtSinceMs: number
  #wallOffsetMs = 0
  #isPaused = false
  #holdsLongTimers = false
  #held: (() => void)[] = []

  /** `originMs` is the initial reading. It differs so that machines do not tick in lockstep. */
  constructor(clock: Clock, originMs: number) {
    this.#clock = clock
    this.#sinceMs = clock.now()
    this.#nowAtSinceMs = originMs
  }

  now(): number {
    return this.#nowAtSinceMs + (this.#clock.now() - this.#sinceMs) * this.#rate
  }

  upMs(): number {
    return this.now()
  }

  wallMs(): number {
    return this.#clock.wallMs() + this.#wallOffsetMs
  }

  after(delayMs: number, callback: () => void): Timer {
    const timer: MachineTimer = new MachineTimer(
      this.#clock.after(delayMs / this.#rate, () => {
        const isHeld = this.#isPaused || (this.#holdsLongTimers && delayMs >= LONG_TIMER_MS)
        if (!isHeld) return callback()
        this.#held.push(() => {
          if (!timer.isCancelled) callback()
        })
      }),
    )
    return timer
  }

  defer(callback: () => void): void {
    this.#clock.defer(() => this.#run(callback))
  }

  pause(): void {
    this.#isPaused = true
  }

  /** Until {@link resume}, the machine still answers requests, but notices no timeout. */
  holdLongTimers(): void {
    this.#holdsLongTimers = true
  }

  get holdsLongTimers(): boolean {
    return this.#holdsLongTimers
  }

  resume(): void {
    this.#holdsLongTimers = false
    this.#isPaused = false
    for (const callback of this.#held.splice(0)) this.defer(callback)
  }

  /** Sets the speed relative to true time. Pending timers are not affected. */
  drift(rate: number): void {
    const nowMs = this.now()
    this.#sinceMs = this.#clock.now()
    this.#nowAtSinceMs = nowMs
    this.#rate = rate
  }

  /** Sets the error of the wall clock. */
  jump(offsetMs: number): void {
    this.#wallOffsetMs = offsetMs
  }

  #run(callback: () => void): void {
    if (this.#isPaused) this.#held.push(callback)
    else callback()
  }
}

/** A timer that a pause holds back can still be cancelled. */
class MachineTimer implements Timer {
  readonly #timer: Timer
  isCancelled = false

  constructor(timer: Timer) {
    this.#timer = timer
  }

  cancel(): void {
    this.isCancelled = true
    this.#timer.cancel()
  }
}
