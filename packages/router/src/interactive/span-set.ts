import { type Key, keyAfter } from '@cordillera/base'
import { type Span, spanContains } from '@cordillera/ranges'
import { SortedMap } from './sorted-map.js'

export interface CountedSpan extends Span {
  /** How many keys a transaction found in the span. */
  readonly keys: number
}

/**
 * An immutable set of spans. It joins spans that overlap or touch, and adds up their counts.
 * An `end` of null means that a span has no upper bound.
 */
export class SpanSet {
  static readonly EMPTY: SpanSet = new SpanSet()

  /** No span is empty, and no two overlap or touch. */
  readonly #byStart: SortedMap<CountedSpan>

  constructor(byStart = new SortedMap<CountedSpan>()) {
    this.#byStart = byStart
  }

  /** Returns a set that also covers the span, in which `keys` more keys were found. */
  with({ start, end }: Span, keys = 0): SpanSet {
    if (isEmpty({ start, end })) return this
    const before = this.#byStart.floor(start)?.value
    const joined = { start: before !== undefined && reaches(before, start) ? before.start : start, end, keys }
    // A span that starts exactly at `end` touches the new one, so it is joined too.
    const joinedStarts = { start: joined.start, end: end === null ? null : keyAfter(end) }
    let byStart = this.#byStart
    for (const { value: old } of this.#byStart.within(joinedStarts)) {
      byStart = byStart.with(old.start, undefined)
      joined.keys += old.keys
      if (reaches(old, joined.end)) joined.end = old.end
    }
    return new SpanSet(byStart.with(joined.start, joined))
  }

  has(key: Key): boolean {
    const span = this.#byStart.floor(key)?.value
    return span !== undefined && spanContains(span, key)
  }

  /**
   * Cuts off the part of `span` that a scan reads first, as far as this set covers it. Returns
   * undefined if nothing is left.
   */
  trim(span: Span, reverse: boolean): Span | undefined {
    const rest = reverse ? this.#trimEnd(span) : this.#trimStart(span)
    return rest === undefined || isEmpty(rest) ? undefined : rest
  }

  #trimStart({ start, end }: Span): Span | undefined {
    const first = this.#byStart.floor(start)?.value
    if (first === undefined || !spanContains(first, start)) return { start, end }
    return first.end === null ? undefined : { start: first.end, end }
  }

  #trimEnd({ start, end }: Span): Span {
    const [last] = this.#byStart.within({ start: '', end }, { reverse: true })
    return { start, end: last !== undefined && reaches(last.value, end) ? last.value.start : end }
  }

  spans(): CountedSpan[] {
    if (this === SpanSet.EMPTY) return []
    return Array.from(this.#byStart.within({ start: '', end: null }), ({ value }) => value)
  }
}

function isEmpty({ start, end }: Span): boolean {
  return end !== null && start >= end
}

/** True if the span ends at `bound` or later. */
function reaches({ end }: Span, bound: Key | null): boolean {
  return end === null || (bound !== null && end >= bound)
}
