import type { RangeId } from '@cordillera/base'
import type { Decision } from './operator.js'

/** The time within which a merge takes its next step, even if the last one copied a range. */
const STEP_MS_MAX = 60_000

/**
 * Remembers the ranges whose replicas have begun to move for a merge. Their load is not judged
 * again, or noise would call the merge off halfway, and balancing would move the replicas back.
 */
export class MergeColocationTracker {
  readonly #untilMs = new Map<RangeId, number>()

  onDecided(decisions: readonly Decision[], nowMs: number): void {
    for (const { code, operator } of decisions)
      if (code === 'align-for-merge') this.#untilMs.set(operator.rangeId, nowMs + STEP_MS_MAX)
  }

  at(nowMs: number): ReadonlySet<RangeId> {
    for (const [rangeId, untilMs] of this.#untilMs) if (untilMs <= nowMs) this.#untilMs.delete(rangeId)
    return new Set(this.#untilMs.keys())
  }
}
