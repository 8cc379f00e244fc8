import { type Clock, sleep } from './clock.js'

/**
 * - `repair` pauses only for its own steps, and its fraction of the time never shrinks. Other jobs
 *   wait for it.
 * - `sweep` is for work that must keep up with writes. It is like `repair`, with longer pauses.
 * - `normal` runs at full speed while the node has no users.
 * - `low` is for work that nobody waits for, and always keeps to that fraction.
 */
export type BackgroundPriority = 'repair' | 'sweep' | 'normal' | 'low'

/** Leaves users most of the time. With much less, repairs would take too long. */
const FRACTION_MAX = 0.25
/** An overloaded node must still be able to give a range away. */
const FRACTION_MIN = 0.1
/**
 * The fraction shrinks once timers are later than this on average. Even an idle event loop runs
 * them about a millisecond late.
 */
const LATE_MS = 4
/** One stall must not look like a lasting overload. */
const LATE_MS_MAX = 40
/** The average spans about five ticks, so it follows a change of load within a second. */
const LATEST_WEIGHT = 0.2
/** Steps are sized to need about this much CPU time at most. A longer one has waited in a queue. */
const STEP_MS_MAX = 5
/** However many jobs there are, none pauses long enough to look dead. */
const PAUSE_MS_MAX = 400
/** A sweep takes an eighth of the time, so it leaves half of the budget to other jobs. */
const SWEEP_PAUSE_FACTOR = 7
/** One second, so that a short gap between requests does not let jobs run at full speed. */
const IDLE_AFTER_TICKS = 10
/** Enough for two backups. */
const REQUESTS_MAX = 8

/**
 * Limits the background jobs of a node together to a fraction of its time. A job pays for each step
 * with a pause, which begins when the earlier steps of all jobs are paid for. Repairs and sweeps
 * go first, so several of them at once can exceed the fraction. Compactions have their own pauses.
 */
export class BackgroundTimeBudget {
  readonly #clock: Clock
  #paidAtMs = Number.NEGATIVE_INFINITY
  #lateMs = 0
  #requests = 0
  #idleTicks = IDLE_AFTER_TICKS

  constructor(clock: Clock) {
    this.#clock = clock
  }

  get #hasUsers(): boolean {
    return this.#idleTicks < IDLE_AFTER_TICKS
  }

  onUserWork(): void {
    this.#idleTicks = 0
  }

  /** Call from a regular timer, with its delay. */
  onTick(lateMs: number): void {
    if (this.#hasUsers) this.#idleTicks++
    this.#lateMs += LATEST_WEIGHT * (Math.min(lateMs, LATE_MS_MAX) - this.#lateMs)
  }

  /** Starts the step at once, and resolves after its pause. A step that hangs delays no other. */
  async run<T>(priority: BackgroundPriority, step: () => Promise<T>, pauseMsMax = PAUSE_MS_MAX): Promise<T> {
    const startedAtMs = this.#clock.now()
    const result = await step()
    await this.pay(priority, startedAtMs, pauseMsMax)
    return result
  }

  /**
   * Like {@link run}, for a step that a client asks for. Its result stays in memory during the
   * pause, so only a few pause at once. The others run like any user's request.
   */
  serve<T>(step: () => Promise<T>): Promise<T> {
    if (this.#requests >= REQUESTS_MAX) return step()
    this.#requests++
    return this.run('normal', step).finally(() => this.#requests--)
  }

  /** Pauses after a step that has just ended. */
  async pay(priority: BackgroundPriority, startedAtMs: number, pauseMsMax = PAUSE_MS_MAX): Promise<void> {
    const fraction = this.#fractionOf(priority)
    if (fraction === 1) return
    const nowMs = this.#clock.now()
    const stepMs = Math.min(nowMs - startedAtMs, STEP_MS_MAX)
    this.#paidAtMs = Math.min(Math.max(this.#paidAtMs, nowMs - stepMs) + stepMs / fraction, nowMs + PAUSE_MS_MAX)
    let pauseMs = this.#paidAtMs - nowMs
    if (priority === 'repair') pauseMs = stepMs / fraction - stepMs
    // The whole duration counts, because a step may also keep other nodes and their disks busy.
    if (priority === 'sweep') pauseMs = SWEEP_PAUSE_FACTOR * (nowMs - startedAtMs)
    if (pauseMs > 0) await sleep(this.#clock, Math.min(pauseMs, pauseMsMax))
  }

  #fractionOf(priority: BackgroundPriority): number {
    if (priority === 'sweep') return FRACTION_MAX
    if (!this.#hasUsers && priority !== 'low') return 1
    if (priority === 'repair' || this.#lateMs <= LATE_MS) return FRACTION_MAX
    return Math.max(FRACTION_MIN, (FRACTION_MAX * LATE_MS) / this.#lateMs)
  }
}
