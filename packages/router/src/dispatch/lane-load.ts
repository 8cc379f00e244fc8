import type { RouterLimits } from '../limits.js'

/**
 * After this long, a range without a leader is *lost*, and a waiting operation is *late*. A healthy
 * write takes far less, and most of HTTP's default timeout of 5 s is still left.
 */
export const LATE_MS = 500
/**
 * A late lane may hold as many operations as it has answered in about this time. Those that it
 * admits are then likely to finish before their timeout.
 */
export const QUEUE_MS = 1_000
/**
 * A late lane may always hold this many operations. Otherwise a lane that has answered nothing
 * lately would admit nothing.
 */
const QUEUED_MIN = 64
/**
 * A lane that is late but answers refuses calls once this fraction of the node's room is in use. So
 * slow ranges leave most of the room to healthy ones.
 */
export const SLOW_FRACTION = 0.2
/**
 * The same for a lane that does not answer, and for a lost range. It is higher, because a short
 * pause or an election should refuse no calls.
 */
export const SILENT_FRACTION = 0.5

/** An unfinished request, as admission sees it. */
export interface Backlog {
  /** Newer requests have higher ids. */
  readonly id: number
  readonly queuedAtMs: number
  /** Its unanswered operations. */
  readonly live: number
  readonly bytes: number
  readonly load: LaneLoad
}

/** The backlog of one lane, and how fast the lane answers. */
export class LaneLoad {
  operations = 0
  bytes = 0
  oldestMs = 0
  newestAnsweredId = 0
  /** Answered operations. Their weight decays with a time constant of `QUEUE_MS`. */
  #answered = 0
  #answeredAtMs = Number.NEGATIVE_INFINITY
  #wasLate = false
  /** The first answer after a sudden pause. The lane then gets `LATE_MS` to catch up. */
  #resumedAtMs = 0

  onAnswered({ id, queuedAtMs }: Backlog, operations: number, nowMs: number): void {
    if (!this.#wasLate && nowMs - this.#answeredAtMs >= LATE_MS) this.#resumedAtMs = nowMs
    this.#wasLate = nowMs - queuedAtMs >= LATE_MS
    this.#answered = this.#answeredLately(nowMs) + operations
    this.#answeredAtMs = nowMs
    this.newestAnsweredId = Math.max(this.newestAnsweredId, id)
    this.operations -= operations
  }

  /** `crowding` is the fraction of the node's room that is in use. */
  isFull(crowding: number, limits: RouterLimits, distanceMs: number, nowMs: number): boolean {
    if (nowMs - this.oldestMs < LATE_MS + distanceMs) return false
    const isSilent = nowMs - this.#answeredAtMs >= QUEUE_MS
    if (isSilent && this.bytes >= SILENT_FRACTION * limits.operationBytesMax) return true
    const isFlowing = !isSilent && this.#answeredAtMs > this.oldestMs && nowMs - this.#resumedAtMs >= LATE_MS
    if (crowding < (isFlowing ? SLOW_FRACTION : SILENT_FRACTION)) return false
    return this.operations >= Math.max(QUEUED_MIN, this.#answeredLately(nowMs) * (1 + distanceMs / QUEUE_MS))
  }

  #answeredLately(nowMs: number): number {
    return this.#answered * Math.exp((this.#answeredAtMs - nowMs) / QUEUE_MS)
  }
}
