import { countWhile, type NodeId, type RangeId, type Version } from '@cordillera/base'
import { byStart, clipSpans, joinSpans, type KeySpan, type SpanSince, subtractSpans } from '@cordillera/ranges'

/** A span without changes after `since`. If it covers several ranges, both ids are 0. */
export interface IdleSpan extends SpanSince {
  readonly rangeId: RangeId
  readonly leader: NodeId
}

/** The spans of idle ranges. Its work follows the number of changed ranges, not of all ranges. */
export class IdleSpanIndex {
  readonly #byRange = new Map<RangeId, IdleSpan[]>()
  /** All spans, sorted by `since`. No two overlap. */
  readonly #byAge: IdleSpan[] = []
  /** A span list of exactly their keys. */
  #covered: readonly KeySpan[] = []

  /**
   * Replaces the spans of some ranges. Nodes report a split or a merge at different moments, so a
   * new span may overlap another. Such spans are left out, and returned.
   */
  replace(rangeIds: readonly RangeId[], spans: readonly IdleSpan[]): IdleSpan[] {
    const removed = rangeIds.flatMap((rangeId) => this.#byRange.get(rangeId) ?? [])
    for (const rangeId of rangeIds) this.#byRange.delete(rangeId)
    for (const span of removed) this.#byAge.splice(this.#byAge.indexOf(span, this.#countUpTo(span.since - 1)), 1)
    const kept = subtractSpans(this.#covered, joinSpans(removed))
    const added: IdleSpan[] = []
    const refused: IdleSpan[] = []
    for (const span of spans.toSorted(byStart)) {
      if (span.start < (added.at(-1)?.end ?? '') || clipSpans(kept, span).length > 0) refused.push(span)
      else added.push(span)
    }
    for (const span of added) {
      this.#byAge.splice(this.#countUpTo(span.since), 0, span)
      this.#byRange.set(span.rangeId, [span, ...(this.#byRange.get(span.rangeId) ?? [])])
    }
    this.#covered = joinSpans([...kept, ...added])
    return refused
  }

  /** A span list in which all neighbours without changes after `since` are joined. */
  list(since: Version): IdleSpan[] {
    const changed = this.#byAge.slice(this.#countUpTo(since)).sort(byStart)
    const unchanged = subtractSpans(this.#covered, changed).map((span) => ({ since, rangeId: 0, leader: 0, ...span }))
    return [...changed, ...unchanged].sort(byStart)
  }

  #countUpTo(version: Version): number {
    return countWhile(this.#byAge, ({ since }) => since <= version)
  }
}
