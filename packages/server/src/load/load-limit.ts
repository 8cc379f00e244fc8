import { CordilleraError } from '@cordillera/base'

/** Running totals of successful requests. */
export interface ServedRequests {
  readonly served: number
  readonly servedMs: number
}

/** The limit turns on when the mean latency reaches this in two consecutive windows. */
const LATE_MS = 1_000
/** The limit turns off when the mean latency falls below this. */
const PROMPT_MS = 250
/** The limit is never lower than this. */
const WAITING_MIN = 1_000
const WINDOW_MS = 500

/**
 * Refuses requests that would queue for more than about a second. A refused client can safely
 * retry, whereas a timeout leaves the outcome unknown.
 *
 * The limit is the measured throughput of one second (Little's law). It applies only while answers
 * are slow, so a burst or a leaderless range does not trigger it. It bounds latency; the router's
 * own limits bound memory.
 */
export class LoadLimit {
  readonly #requests: ServedRequests
  #windowStartMs = Number.NEGATIVE_INFINITY
  #served = 0
  #servedMs = 0
  #wasLate = false
  #waitingMax = Number.POSITIVE_INFINITY
  /** Shared within a window, because an overload causes thousands of refusals per second. */
  #refusal: CordilleraError | undefined

  constructor(requests: ServedRequests) {
    this.#requests = requests
  }

  /** Returns OVERLOADED if a new request should not join the `waiting` operations. */
  refusal(nowMs: number, waiting: number): CordilleraError | undefined {
    if (nowMs - this.#windowStartMs >= WINDOW_MS) this.#closeWindow(nowMs, waiting)
    if (waiting < this.#waitingMax) return undefined
    const detail = `${waiting} operations are queued on this node; retry later or use another node`
    this.#refusal ??= new CordilleraError('OVERLOADED', { detail })
    return this.#refusal
  }

  #closeWindow(nowMs: number, waiting: number): void {
    const { served, servedMs } = this.#requests
    const count = served - this.#served
    const sinceMs = nowMs - this.#windowStartMs
    if (waiting < WAITING_MIN / 2) this.#reset()
    else if (count > 0) this.#adjust((servedMs - this.#servedMs) / count, (count * 1_000) / sinceMs)
    this.#windowStartMs = nowMs
    this.#served = served
    this.#servedMs = servedMs
    this.#refusal = undefined
  }

  #reset(): void {
    this.#waitingMax = Number.POSITIVE_INFINITY
    this.#wasLate = false
  }

  #adjust(meanMs: number, perSec: number): void {
    const isLimited = this.#waitingMax < Number.POSITIVE_INFINITY
    const isLate = meanMs >= LATE_MS
    const isFull = isLimited ? meanMs >= PROMPT_MS : isLate && this.#wasLate
    this.#waitingMax = isFull ? Math.max(WAITING_MIN, perSec) : Number.POSITIVE_INFINITY
    this.#wasLate = isLate
  }
}
