import type { CordilleraError, Key } from '@cordillera/base'
import type { Done } from './batch.js'
import type { RouterLimits } from './limits.js'
import { refuseKey, refuseLoad, routerClosed } from './refusals.js'
import type { RouterStats } from './router-stats.js'

/**
 * Which operations a router takes, and how many wait: bounded in number and bytes, none once it drains.
 */
export class Admission {
  readonly #limits: RouterLimits
  readonly #stats: RouterStats
  /** All that waits, and what of it is a part of an operation. */
  #waiting = 0
  #parts = 0
  #phase: 'open' | 'draining' | 'closed' = 'open'
  #onDrained: (() => void)[] = []

  constructor(limits: RouterLimits, stats: RouterStats) {
    this.#limits = limits
    this.#stats = stats
  }

  get isClosed(): boolean {
    return this.#phase === 'closed'
  }

  /** Nothing waits, parts of operations included. */
  get isIdle(): boolean {
    return this.#waiting === 0
  }

  /** Counts the operation in, or says why not. */
  tryAdmit(key: Key, valueBytes: number): CordilleraError | undefined {
    if (this.#phase !== 'open') return routerClosed()
    const refusal = refuseKey(key.length)
    if (refusal !== undefined) return refusal
    const stats = this.#stats
    const { operationsMax, operationBytesMax } = this.#limits
    const bytes = stats.operationBytesWaiting + key.length + valueBytes
    const isFull = stats.operationsWaiting >= operationsMax || this.#parts >= PARTS_MAX * operationsMax
    if (isFull || bytes > operationBytesMax) {
      stats.overloaded++
      return refuseLoad(stats)
    }
    this.#count(1, 0)
    return undefined
  }

  /**
   * Counts in what an operation that was admitted is made of, or leaves to be done. A batch over many ranges is many of them: they are waited
   * for, and keep others out only when they are {@link PARTS_MAX} times as many as operations may be. Returns its callback.
   */
  admitPart<Result>(done: Done<Result>): Done<Result> {
    this.#count(1, 1)
    return (error, result) => {
      this.#count(0, -1)
      done(error, result)
    }
  }

  onAnswered(operations: number): void {
    this.#count(-operations, 0)
    if (this.#waiting > 0 || this.#onDrained.length === 0) return
    const waiters = this.#onDrained
    this.#onDrained = []
    for (const resolve of waiters) resolve()
  }

  /** Admits nothing from now on; resolves once everything admitted is answered. */
  drain(): Promise<void> {
    if (this.#phase === 'open') this.#phase = 'draining'
    if (this.isIdle) return Promise.resolve()
    return new Promise((resolve) => this.#onDrained.push(resolve))
  }

  close(): void {
    this.#phase = 'closed'
  }

  #count(waiting: number, parts: number): void {
    this.#waiting += waiting
    this.#parts += parts
    // The parts of one request are answered one behind the other.
    this.#stats.operationsWaiting = Math.max(0, this.#waiting - this.#parts)
  }
}

const PARTS_MAX = 10
