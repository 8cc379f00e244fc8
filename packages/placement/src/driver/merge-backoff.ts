import type { RangeId } from '@cordillera/base'
import type { OperatorRecord } from '../operators/operator.js'
import type { FailedMerge } from '../rules/cluster-state.js'

/** The longest wait between two attempts. Failures are forgotten this long after the wait. */
const WAIT_MS_MAX = 15 * 60_000

interface Failures extends FailedMerge {
  readonly operatorId: number
  readonly waitMs: number
}

/**
 * Keeps a range from merging into its left neighbour after that has failed or was cancelled. The
 * wait doubles with each failure, because every attempt may freeze the range. It holds up no other
 * change, such as a drain or a repair.
 */
export class MergeBackoff {
  readonly #firstWaitMs: number
  readonly #byRight = new Map<RangeId, Failures>()

  constructor(firstWaitMs: number) {
    this.#firstWaitMs = firstWaitMs
  }

  /** Counts each operator once, however often it is reported. */
  onGivenUp(
    rightId: RangeId,
    { operatorId, error }: Pick<OperatorRecord, 'operatorId' | 'error'>,
    nowMs: number,
  ): void {
    const last = this.#byRight.get(rightId)
    if (last !== undefined && last.operatorId >= operatorId) return
    const waitMs = last === undefined ? this.#firstWaitMs : Math.min(2 * last.waitMs, WAIT_MS_MAX)
    const detail = error?.detail ?? 'it was cancelled'
    this.#byRight.set(rightId, { operatorId, waitMs, untilMs: nowMs + waitMs, detail })
  }

  /** The merges that must still wait, by their right range. */
  at(nowMs: number): ReadonlyMap<RangeId, FailedMerge> {
    for (const [rightId, { untilMs }] of this.#byRight)
      if (nowMs >= untilMs + WAIT_MS_MAX) this.#byRight.delete(rightId)
    return new Map([...this.#byRight].filter(([, { untilMs }]) => nowMs < untilMs))
  }
}
