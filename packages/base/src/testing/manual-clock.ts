import type { Clock, Timer } from '../clock.js'

interface Waiting {
  readonly at: number
  readonly callback: () => void
}

/** `run` never yields to the event loop, so a test's timeout could not end an endless retry. */
const RUN_STEPS_MAX = 200_000

/** A deterministic clock for tests. Time passes only when the test advances it. */
export class ManualClock implements Clock {
  #now = 0
  #deferred: (() => void)[] = []
  #timers: Waiting[] = []

  now(): number {
    return this.#now
  }

  upMs(): number {
    return this.now()
  }

  wallMs(): number {
    return this.#now
  }

  after(delayMs: number, callback: () => void): Timer {
    const waiting = { at: this.#now + delayMs, callback }
    this.#timers.push(waiting)
    return {
      cancel: () => {
        this.#timers = this.#timers.filter((other) => other !== waiting)
      },
    }
  }

  defer(callback: () => void): void {
    this.#deferred.push(callback)
  }

  get pendingTimers(): number {
    return this.#timers.length
  }

  /** Runs deferred callbacks until none is left. No time passes. */
  turn(): void {
    while (this.#deferred.length > 0) this.step()
  }

  /** Runs all callbacks that are due within `ms`, without waiting for promises. */
  advance(ms: number): void {
    const until = this.#now + ms
    while (this.#deferred.length > 0 || this.#timers.some(({ at }) => at <= until)) this.step()
    this.#now = until
  }

  /** Advances until the promise settles. Throws if the callbacks run out, or never end. */
  async run<T>(promise: Promise<T>): Promise<T> {
    let isSettled = false
    const settle = (): void => {
      isSettled = true
    }
    promise.then(settle, settle)
    for (let steps = 0; steps < RUN_STEPS_MAX; steps++) {
      await microtasks()
      if (isSettled) return promise
      if (!this.step()) throw new Error('the promise is still pending, but no callback is left to run')
    }
    throw new Error(`the promise is still pending after ${RUN_STEPS_MAX} steps`)
  }

  /** Advances until no callback is left, for at most `turnsMax` turns. */
  async drain(turnsMax = 1000): Promise<void> {
    for (let turn = 0; turn < turnsMax; turn++) {
      await microtasks()
      if (!this.step()) return
    }
  }

  /** Runs pending microtasks, then one {@link step}. */
  async next(): Promise<boolean> {
    await microtasks()
    return this.step()
  }

  /** Runs the deferred callbacks, or else the next timer. Returns false if there are neither. */
  step(): boolean {
    if (this.#deferred.length > 0) {
      const callbacks = this.#deferred
      this.#deferred = []
      for (const callback of callbacks) callback()
      return true
    }
    if (this.#timers.length === 0) return false
    // Timers that are due at the same time run in the order in which they were set.
    const next = this.#timers.reduce((first, timer) => (timer.at < first.at ? timer : first))
    this.#timers = this.#timers.filter((timer) => timer !== next)
    this.#now = Math.max(this.#now, next.at)
    next.callback()
    return true
  }

  /** Advances by `ms` without running anything, as if the process were suspended. */
  stall(ms: number): void {
    this.#now += ms
  }

  /** Drops all callbacks, as a crash would. */
  clear(): void {
    this.#deferred = []
    this.#timers = []
  }
}

async function microtasks(): Promise<void> {
  for (let i = 0; i < 60; i++) await undefined
}
