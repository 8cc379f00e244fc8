import { type Key, keyAfter } from '@cordillera/base'
import { type Span, spanContains } from '@cordillera/ranges'
import { SortedMap } from './sorted-map.js'

export interface CountedSpan extends Span {
  readonly keys: number
}

/** An immutable set of spans. It joins spans that overlap or touch, and adds up their counts. */
export class SpanSet {
  /** No span is empty, and no two overlap or touch. */
  readonly #byStart: SortedMap<CountedSpan>

  constructor(byStart = new SortedMap<CountedSpan>()) {
    this.#byStart = byStart
  }

  with({ start, end }: Span, keys = 0): SpanSet {
    if (end !== null && start >= end) return this
    const before = this.#byStart.floor(start)?.value
    const from = before !== undefined && (before.end === null || before.end >= start) ? before.start : start
    const joined = { start: from, end, keys }
    let byStart = this.#byStart
    for (const { key, value } of this.#byStart.within({ start: from, end: end === null ? null : keyAfter(end) })) {
      byStart = byStart.with(key, undefined)
      joined.keys += value.keys
      if (joined.end !== null && (value.end === null || value.end > joined.end)) joined.end = value.end
    }
    return new SpanSet(byStart.with(from, joined))
  }

  has(key: Key): boolean {
    const span = this.#byStart.floor(key)?.value
    return span !== undefined && spanContains(span, key)
  }

  /** Cuts off the part of `span` that a scan reads first, as far as this set covers it. */
  trim({ start, end }: Span, reverse: boolean): Span | undefined {
    const first = reverse
      ? this.#byStart.within({ start: '', end }, true).next().value?.value
      : this.#byStart.floor(start)?.value
    if (first !== undefined && reverse) {
      if (first.end === null || (end !== null && first.end >= end)) end = first.start
    } else if (first !== undefined && spanContains(first, start)) {
      if (first.end === null) return undefined
      start = first.end
    }
    return end !== null && start >= end ? undefined : { start, end }
  }

  spans(): CountedSpan[] {
    return Array.from(this.#byStart.within({ start: '', end: null }), ({ value }) => value)
  }
}
