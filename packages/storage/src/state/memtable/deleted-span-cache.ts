import { type Key, keyAfter, type Version } from '@cordillera/base'
import { type MvccWrite, type ScanPlan, type Span, spanContains, spansOverlap } from '@cordillera/ranges'

/** Each span adds two comparisons to the puts of its range. */
const SPANS_MAX = 16
/** A span with fewer deleted keys is not worth remembering. */
export const LONG_DELETED_SPAN_KEYS = 64

/**
 * A span in which no reader at or above `at` sees a key. One side is where its scan began: the
 * start, or the end for a `reverse` scan. Only the other side moves, and only inwards.
 */
export interface DeletedSpan {
  start: Key
  end: Key | null
  readonly at: Version
  readonly reverse: boolean
}

/** Shrinks the span to exclude a key that may be visible, and all that its scan met later. */
export function cutAt(span: DeletedSpan, key: Key): void {
  if (!spanContains(span, key)) return
  if (span.reverse) span.start = keyAfter(key)
  else span.end = key
}

/**
 * Remembers where scans began with many deleted or expired keys, which are still stored. The
 * deleted head of a queue is an example. Later scans skip these spans instead of reading them again.
 *
 * Forgetting a span only costs time. Missing a put would hide its key, so every write must pass
 * through {@link onWrites}.
 */
export class DeletedSpanCache {
  /** Newest first. */
  #spans: DeletedSpan[] = []

  add(added: DeletedSpan): void {
    // The new span replaces those that it overlaps, except the newest. Concurrent scans have
    // slightly older snapshots, so they can use only that one.
    const predecessor = this.#spans.find((span) => spansOverlap(span, added))
    const kept = this.#spans.filter((span) => span === predecessor || !spansOverlap(span, added))
    this.#spans = [added, ...kept].slice(0, SPANS_MAX)
  }

  onWrites(range: Span, writes: Iterable<MvccWrite>): void {
    for (const span of this.#spans) {
      if (!spansOverlap(span, range)) continue
      for (const write of writes) if (!write.isDeletion) cutAt(span, write.key)
    }
  }

  /** The plan without the deleted keys at its beginning, or undefined if it has no others. */
  skip(plan: ScanPlan): ScanPlan | undefined {
    for (const { start, end, at } of this.#spans) {
      if (plan.at < at || !spansOverlap({ start, end }, plan)) continue
      const coversStart = start <= plan.start
      const coversEnd = end === null || (plan.end !== null && plan.end <= end)
      if (coversStart && coversEnd) return undefined
      if (plan.reverse && coversEnd) plan = { ...plan, end: start }
      else if (!plan.reverse && coversStart) plan = { ...plan, start: end! }
    }
    return plan
  }
}
