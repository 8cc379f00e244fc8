/**
 * Time and turns of the event loop, handed in so that the simulator can own both.
 *
 * No package but the composition root reads a clock or starts a timer of the platform.
 */
export interface Clock {
  /** Milliseconds, monotonic, from an arbitrary origin; fractions are kept. */
  now(): number
  /** Milliseconds since the Unix epoch; may jump. For people, logs and the oracle's sense of time, never for other decisions. */
  wallMs(): number
  /** Runs `callback` once, not before `delayMs` have passed. */
  after(delayMs: number, callback: () => void): Timer
  /** Runs `callback` once this turn's I/O callbacks have run (`setImmediate`). Runs in order of registration. */
  defer(callback: () => void): void
}

export interface Timer {
  /** Idempotent; after it the callback does not run. */
  cancel(): void
}

/**
 * Runs `action` again and again, first after `periodMs` and then so long after each time, until it is cancelled or throws. It is told
 * how late it is.
 */
export function every(clock: Clock, periodMs: number, action: (lateMs: number) => void): Timer {
  return repeat(clock, () => periodMs, action)
}

/**
 * As {@link every}, but at multiples of `tickMs`: all who tick share their wake-ups, and what they send then. Who is late, because there
 * is so much to do, has most of a period until the next time all the same, and comes back to the multiples by and by: election timeouts
 * that catch up with the clock make thousands of groups elect everything twice.
 */
export function everyTick(clock: Clock, tickMs: number, action: (lateMs: number) => void): Timer {
  return repeat(clock, () => Math.max(tickMs - (clock.now() % tickMs), tickMs * 0.9), action)
}

function repeat(clock: Clock, delayMs: () => number, action: (lateMs: number) => void): Timer {
  let isCancelled = false
  let dueMs = 0
  const set = (): Timer => {
    const leftMs = delayMs()
    dueMs = clock.now() + leftMs
    return clock.after(leftMs, run)
  }
  const run = (): void => {
    action(clock.now() - dueMs)
    if (!isCancelled) timer = set()
  }
  let timer = set()
  return {
    cancel: () => {
      isCancelled = true
      timer.cancel()
    },
  }
}

export function sleep(clock: Clock, ms: number): Promise<void> {
  return new Promise((resolve) => clock.after(ms, resolve))
}
