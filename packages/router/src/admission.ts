import { assert, type CordilleraError, type Key } from '@cordillera/base'
import type { Done } from './batch.js'
import type { RouterLimits } from './limits.js'
import { refuseKey, refuseLoad, routerClosed } from './refusals.js'
import type { RouterStats } from './router-stats.js'

/** Limits the number and size of waiting operations, and lets the router drain. */
export class Admission {
  readonly #limits: RouterLimits
  readonly #stats: RouterStats
  /** Operations and transaction steps together. Each is added once and removed once. */
  #waiting = 0
  /** The steps whose callback has not run yet. */
  #steps = 0
  /** It only moves forward. */
  #phase: 'open' | 'draining' | 'closed' = 'open'
  #onDrained: (() => void)[] = []

  constructor(limits: RouterLimits, stats: RouterStats) {
    this.#limits = limits
    this.#stats = stats
  }

  get isClosed(): boolean {
    return this.#phase === 'closed'
  }

  tryAdmit(key: Key, valueBytes: number): CordilleraError | undefined {
    if (this.#phase !== 'open') return routerClosed()
    const refusal = refuseKey(key.length)
    if (refusal !== undefined) return refusal
    const stats = this.#stats
    const { operationsMax, operationBytesMax } = this.#limits
    const bytes = stats.operationBytesWaiting + key.length + valueBytes
    const isFull = stats.operationsWaiting >= operationsMax || this.#steps >= STEPS_PER_OPERATION_MAX * operationsMax
    if (isFull || bytes > operationBytesMax) {
      stats.overloaded++
      return refuseLoad(stats)
    }
    this.#count(1, 0)
    return undefined
  }

  /**
   * Counts a step of a transaction, and returns the callback to use for it. Steps are never
   * refused. They delay a drain, and block new operations only at their own, higher limit.
   */
  admitStep<Result>(done: Done<Result>): Done<Result> {
    this.#count(1, 1)
    return (error, result) => {
      this.#count(0, -1)
      done(error, result)
    }
  }

  /** For steps that can still be refused. They get half of the limit, so they block nobody. */
  refuseSteps(count: number): CordilleraError | undefined {
    if (2 * (this.#steps + count) <= STEPS_PER_OPERATION_MAX * this.#limits.operationsMax) return undefined
    this.#stats.overloaded++
    return refuseLoad(this.#stats)
  }

  onAnswered(operations: number): void {
    this.#count(-operations, 0)
    // A callback may close the router, which then also counts the rest of that callback's batch.
    assert(this.#waiting >= 0 || this.isClosed, 'only admitted operations are answered')
    if (this.#waiting > 0 || this.#onDrained.length === 0) return
    const waiters = this.#onDrained
    this.#onDrained = []
    for (const resolve of waiters) resolve()
  }

  drain(): Promise<void> {
    if (this.#phase === 'open') this.#phase = 'draining'
    if (this.#waiting === 0) return Promise.resolve()
    return new Promise((resolve) => this.#onDrained.push(resolve))
  }

  close(): void {
    this.#phase = 'closed'
  }

  #count(waiting: number, steps: number): void {
    this.#waiting += waiting
    this.#steps += steps
    // A reply lowers `#waiting` at once, but `#steps` only callback by callback.
    this.#stats.operationsWaiting = Math.max(0, this.#waiting - this.#steps)
  }
}

const STEPS_PER_OPERATION_MAX = 10
