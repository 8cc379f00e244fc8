/** Time and timers. They are passed in so that the simulator can control them. */
export interface Clock {
  /** Monotonic, fractional milliseconds from an arbitrary origin. May omit process pauses. */
  now(): number
  /** Like `now`, but also counts pauses of the process and the machine's sleep. */
  upMs(): number
  /** Milliseconds since the Unix epoch. May jump, so correctness must not depend on it. */
  wallMs(): number
  /** Runs `callback` once, after at least `delayMs`. */
  after(delayMs: number, callback: () => void): Timer
  /** Runs callbacks in order after this event loop turn's I/O, like `setImmediate`. */
  defer(callback: () => void): void
}

export interface Timer {
  /** Safe to call more than once. */
  cancel(): void
}

/** A clock, or `IdleTimers`. */
type TimerSource = Pick<Clock, 'now' | 'after'>

/** Waits `periodMs`, runs `action`, and repeats until it is cancelled or `action` throws. */
export function every(clock: TimerSource, periodMs: number, action: (lateMs: number) => void): Timer {
  return repeat(clock, () => periodMs, action)
}

/**
 * Like {@link every}, but aligned to multiples of `tickMs`, so that timers share wake-ups and their
 * messages share frames. A late timer catches up by at most 10 % per tick. Catching up at once
 * would shorten election timeouts and make thousands of groups repeat their elections.
 */
export function everyTick(clock: TimerSource, tickMs: number, action: (lateMs: number) => void): Timer {
  return repeat(clock, () => Math.max(tickMs - (clock.now() % tickMs), tickMs * 0.9), action)
}

function repeat(clock: TimerSource, delayMs: () => number, action: (lateMs: number) => void): Timer {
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

/** Yields to the event loop. */
export function nextTurn(clock: Clock): Promise<void> {
  return new Promise((resolve) => clock.defer(resolve))
}

/** Waits for the work, but resolves to undefined after `waitMs`. The work goes on. */
export function waitAtMost<T>(clock: Clock, waitMs: number, work: Promise<T>): Promise<T | undefined> {
  return new Promise((resolve, reject) => {
    const timer = clock.after(waitMs, () => resolve(undefined))
    work.finally(() => timer.cancel()).then(resolve, reject)
  })
}

/** Even a wait of 0 needs some round trips for its answer. */
const ANSWER_MS = 1_000

/**
 * Enforces a user's `waitMs` in an outage, where `work` itself may hang. Rejects with the error of
 * `onLate` one second after the wait, but not within the first two seconds. The work goes on.
 */
export function withinWait<T>(clock: Clock, waitMs: number, work: Promise<T>, onLate: () => Error): Promise<T> {
  if (waitMs === Number.POSITIVE_INFINITY) return work
  return new Promise((resolve, reject) => {
    const timer = clock.after(Math.max(waitMs, ANSWER_MS) + ANSWER_MS, () => reject(onLate()))
    work.finally(() => timer.cancel()).then(resolve, reject)
  })
}
