import { type Key, keyAfter, type Version } from '@cordillera/base'
import { type ScanPlan, type Span, spanContains, spansOverlap, type Write } from '@cordillera/ranges'

/** Each span adds two comparisons to the puts of its range. */
const SPANS_MAX = 16
/** A span with fewer dead keys is not worth remembering. */
export const LONG_DEAD_SPAN_KEYS = 64

/** A span in which no reader at or above `at` sees a key. It begins where its scan began. */
export interface DeadSpan {
  start: Key
  end: Key | null
  readonly at: Version
  readonly reverse: boolean
}

/** Ends the span before a key that may be visible. */
export function cutAt(span: DeadSpan, key: Key): void {
  if (!spanContains(span, key)) return
  if (span.reverse) span.start = keyAfter(key)
  else span.end = key
}

/** Remembers where scans began with many dead keys, such as the head of a queue. */
export class DeadSpans {
  /** Newest first. */
  #spans: DeadSpan[] = []

  add(added: DeadSpan): void {
    // Concurrent scans have slightly older snapshots, so the span's predecessor stays.
    const predecessor = this.#spans.find((span) => spansOverlap(span, added))
    const kept = this.#spans.filter((span) => span === predecessor || !spansOverlap(span, added))
    this.#spans = [added, ...kept].slice(0, SPANS_MAX)
  }

  onWrites(range: Span, writes: readonly Write[]): void {
    for (const span of this.#spans) {
      if (spansOverlap(span, range)) for (const write of writes) if (!write.isDeletion) cutAt(span, write.key)
    }
  }

  /** The plan without the dead keys at its beginning, or undefined if it has no others. */
  skip(plan: ScanPlan): ScanPlan | undefined {
    for (const { start, end, at } of this.#spans) {
      if (plan.at < at || !spansOverlap({ start, end }, plan)) continue
      const hasStart = start <= plan.start
      const hasEnd = end === null || (plan.end !== null && plan.end <= end)
      if (hasStart && hasEnd) return undefined
      if (plan.reverse ? hasEnd : hasStart) plan = plan.reverse ? { ...plan, end: start } : { ...plan, start: end! }
    }
    return plan
  }
}
