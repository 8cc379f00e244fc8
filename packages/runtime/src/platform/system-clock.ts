import { uptime } from 'node:os'
import type { Clock, Timer } from '@cordillera/base'
import { clearTimeout, monotonicMs, setImmediate, setTimeout, wallMs } from './host-timers.js'

/** Longer timers get an extra millisecond, because firing early wakes an idle process twice. */
const SLACK_FROM_MS = 50
/** Above the rounding of the wall clock, and no finer than the uptime that Linux reports. */
const SLEEP_FROM_MS = 10

/** The real clock. Node.js may fire a timer slightly early; this class then waits for the rest. */
export class SystemClock implements Clock {
  readonly #holdsProcess: boolean
  readonly #run: (callback: () => void) => void
  #wallOffsetMs = Number.NEGATIVE_INFINITY
  #upOffsetMs = Number.NEGATIVE_INFINITY

  /**
   * If `holdsProcess` is false, the process may end while timers are set. `onError` gets the errors
   * of callbacks. Without it, they are uncaught exceptions.
   */
  constructor({ holdsProcess = true, onError }: { holdsProcess?: boolean; onError?: (error: unknown) => void } = {}) {
    this.#holdsProcess = holdsProcess
    this.#run = (callback) => {
      try {
        callback()
      } catch (error) {
        if (onError === undefined) throw error
        onError(error)
      }
    }
  }

  now(): number {
    return monotonicMs()
  }

  upMs(): number {
    const nowMs = monotonicMs()
    const wallOffsetMs = wallMs() - nowMs
    // On Linux, only the uptime counts sleep. It is slow to read, so wait for a sign of sleep.
    if (Math.abs(wallOffsetMs - this.#wallOffsetMs) > SLEEP_FROM_MS) {
      this.#wallOffsetMs = wallOffsetMs
      this.#upOffsetMs = Math.max(this.#upOffsetMs, uptime() * 1_000 - nowMs)
    }
    return nowMs + this.#upOffsetMs
  }

  wallMs(): number {
    return wallMs()
  }

  after(delayMs: number, callback: () => void): Timer {
    const dueMs = monotonicMs() + delayMs
    let timer: NodeJS.Timeout
    const onTimeout = (): void => {
      const leftMs = dueMs - monotonicMs()
      if (leftMs > 0) timer = this.#set(onTimeout, leftMs)
      else this.#run(callback)
    }
    timer = this.#set(onTimeout, delayMs < SLACK_FROM_MS ? delayMs : delayMs + 1)
    return { cancel: () => clearTimeout(timer) }
  }

  defer(callback: () => void): void {
    setImmediate(this.#run, callback)
  }

  #set(callback: () => void, delayMs: number): NodeJS.Timeout {
    const timer = setTimeout(callback, Math.ceil(delayMs))
    return this.#holdsProcess ? timer : timer.unref()
  }
}
