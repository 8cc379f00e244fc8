import { CordilleraError, type RangeId } from '@cordillera/base'
import type { AnyBatch, BatchRoute } from './batch.js'
import type { RouterLimits } from './limits.js'
import type { Lane } from './route.js'
import type { RouterStats } from './router-stats.js'

/** A lane is late once its oldest operation has waited this long, besides its round trips. */
const LATE_MS = 500
/** A late lane may hold as many operations as it has answered in about this time. */
const QUEUE_MS = 1_000
/** A late lane may always hold this many operations. */
const QUEUED_MIN = 64
/** A lane without an answer for this long waits for a leader or a link, not for its turn. */
const STALL_MS = 1_000
const MEASURE_MS = 50
/** The shares of the router's capacity below which late and stalled lanes refuse nothing. */
const CROWDED_SHARE = 0.2
const STALLED_SHARE = 0.5

interface Progress {
  /** Answered operations. Their weight decays with a time constant of `QUEUE_MS`. */
  answered: number
  answeredAtMs: number
  /** Whether the latest answer was late. */
  wasLate: boolean
  /** The first answer after a sudden pause. The lane then gets `LATE_MS` to catch up. */
  resumedAtMs: number
  newestAnsweredId: number
}

interface Backlog {
  operations: number
  bytes: number
  oldestMs: number
  /** Shared, because an overload causes thousands of refusals per second. */
  refusal: CordilleraError | undefined
}

export interface LoadLimitDeps {
  readonly limits: RouterLimits
  readonly stats: RouterStats
  readonly unfinished: Iterable<AnyBatch>
  distanceMs(rangeId: RangeId): number
}

/**
 * Finds the operations that would only wait. A refused client can safely retry, whereas a timeout
 * leaves the outcome unknown. Each lane of each range is judged alone. See decision 0007.
 */
export class LoadLimit {
  readonly #deps: LoadLimitDeps
  readonly #progress = new WeakMap<BatchRoute, Partial<Record<Lane, Progress>>>()
  readonly #backlogs = new Map<Progress, Backlog>()
  #measuredAtMs = Number.NEGATIVE_INFINITY

  constructor(deps: LoadLimitDeps) {
    this.#deps = deps
  }

  /** While this is false, nothing needs to be refused. */
  get isCrowded(): boolean {
    const { stats, limits } = this.#deps
    if (stats.operationsWaiting >= CROWDED_SHARE * limits.operationsMax) return true
    return stats.operationBytesWaiting >= STALLED_SHARE * limits.operationBytesMax
  }

  onAnswered({ route, lane, id, queuedAtMs }: AnyBatch, operations: number, nowMs: number): void {
    if (operations === 0) return
    const progress = this.#progressOf(route, lane)
    if (!progress.wasLate && nowMs - progress.answeredAtMs >= LATE_MS) progress.resumedAtMs = nowMs
    progress.wasLate = nowMs - queuedAtMs >= LATE_MS
    progress.answered = answeredLately(progress, nowMs) + operations
    progress.answeredAtMs = nowMs
    progress.newestAnsweredId = Math.max(progress.newestAnsweredId, id)
    const backlog = this.#backlogs.get(progress)
    if (backlog !== undefined) backlog.operations -= operations
  }

  /** Returns OVERLOADED, or counts one more operation in the lane. */
  refusal(route: BatchRoute, lane: Lane, nowMs: number): CordilleraError | undefined {
    if (nowMs - this.#measuredAtMs >= MEASURE_MS) this.#measure(nowMs)
    const progress = this.#progressOf(route, lane)
    const backlog = this.#backlogs.get(progress)
    if (backlog === undefined) return undefined
    const { rangeId } = route
    if (!this.#isFull(backlog, progress, this.#deps.distanceMs(rangeId), nowMs)) {
      backlog.operations++
      return undefined
    }
    this.#deps.stats.overloaded++
    backlog.refusal ??= new CordilleraError('OVERLOADED', {
      detail: `${backlog.operations} operations on this node are waiting for range ${rangeId}; try again later`,
      details: { rangeId },
    })
    return backlog.refusal
  }

  #isFull({ operations, bytes, oldestMs }: Backlog, progress: Progress, distanceMs: number, nowMs: number): boolean {
    const { stats, limits } = this.#deps
    if (nowMs - oldestMs < LATE_MS + distanceMs) return false
    const isStalled = nowMs - progress.answeredAtMs >= STALL_MS
    if (isStalled && bytes >= STALLED_SHARE * limits.operationBytesMax) return true
    const isFlowing = !isStalled && progress.answeredAtMs > oldestMs && nowMs - progress.resumedAtMs >= LATE_MS
    if (stats.operationsWaiting < (isFlowing ? CROWDED_SHARE : STALLED_SHARE) * limits.operationsMax) return false
    return operations >= Math.max(QUEUED_MIN, answeredLately(progress, nowMs) * (1 + distanceMs / QUEUE_MS))
  }

  #measure(nowMs: number): void {
    this.#measuredAtMs = nowMs
    this.#backlogs.clear()
    for (const { route, lane, id, live, bytes, queuedAtMs } of this.#deps.unfinished) {
      const progress = this.#progressOf(route, lane)
      // A batch that others have overtaken, such as one that waits for a lock, delays nobody.
      if (id < progress.newestAnsweredId) continue
      // The oldest batch comes first.
      const backlog = this.#backlogs.get(progress) ?? {
        operations: 0,
        bytes: 0,
        oldestMs: queuedAtMs,
        refusal: undefined,
      }
      backlog.operations += live
      backlog.bytes += bytes
      this.#backlogs.set(progress, backlog)
    }
  }

  #progressOf(route: BatchRoute, lane: Lane): Progress {
    let lanes = this.#progress.get(route)
    if (lanes === undefined) {
      lanes = {}
      this.#progress.set(route, lanes)
    }
    lanes[lane] ??= {
      answered: 0,
      answeredAtMs: Number.NEGATIVE_INFINITY,
      wasLate: false,
      resumedAtMs: 0,
      newestAnsweredId: 0,
    }
    return lanes[lane]
  }
}

function answeredLately({ answered, answeredAtMs }: Progress, nowMs: number): number {
  return answered * Math.exp((answeredAtMs - nowMs) / QUEUE_MS)
}
