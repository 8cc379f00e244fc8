import { countWhile, type Key, keyAfter } from '@cordillera/base'
import { PREFIXED_KEY_BYTES_MAX } from '../limits.js'
import type { Span } from './descriptor.js'

/** A span with an end. A *span list* holds such spans in order, none empty and none overlapping. */
export interface KeySpan extends Span {
  readonly end: Key
}

/** Room for the key after the longest key. */
export const BOUND_BYTES_MAX = PREFIXED_KEY_BYTES_MAX + 1

/** Fits a bound into messages. No key lies between the bound and its replacement. */
export function shortenBound(bound: Key): Key {
  return bound.length > BOUND_BYTES_MAX ? keyAfter(bound.slice(0, PREFIXED_KEY_BYTES_MAX)) : bound
}

export function byStart(a: Span, b: Span): number {
  return a.start < b.start ? -1 : Number(a.start > b.start)
}

export function spanAt<T extends KeySpan>(list: readonly T[], key: Key): T | undefined {
  const span = list[countWhile(list, ({ end }) => end <= key)]
  return span !== undefined && span.start <= key ? span : undefined
}

/** The parts of the list that lie within a span. They keep their other properties. */
export function clipSpans<T extends KeySpan>(list: readonly T[], within: Span): T[] {
  const clipped: T[] = []
  for (let i = countWhile(list, ({ end }) => end <= within.start); i < list.length; i++) {
    const span = list[i]!
    const start = span.start > within.start ? span.start : within.start
    const end = within.end === null || span.end < within.end ? span.end : within.end
    if (start >= end) break
    clipped.push(start === span.start && end === span.end ? span : { ...span, start, end })
  }
  return clipped
}

/** The parts of the list that lie outside another list. They keep their other properties. */
export function subtractSpans<T extends KeySpan>(list: readonly T[], removed: readonly KeySpan[]): T[] {
  const rest: T[] = []
  for (const span of list) {
    let { start } = span
    for (const hole of clipSpans(removed, span)) {
      if (start < hole.start) rest.push({ ...span, start, end: hole.start })
      start = hole.end
    }
    if (start < span.end) rest.push(start === span.start ? span : { ...span, start })
  }
  return rest
}

/** Makes a list that covers all the spans. To stay within `countMax`, it also covers some gaps. */
export function joinSpans(spans: readonly KeySpan[], countMax = Number.POSITIVE_INFINITY): KeySpan[] {
  const joined: { start: Key; end: Key }[] = []
  for (const { start, end } of spans.toSorted(byStart)) {
    const last = joined.at(-1)
    if (last === undefined || last.end < start) joined.push({ start, end })
    else if (last.end < end) last.end = end
  }
  if (joined.length <= countMax) return joined
  const firstOf = (group: number): number => Math.floor((group * joined.length) / countMax)
  return Array.from({ length: countMax }, (_, group) => ({
    start: joined[firstOf(group)]!.start,
    end: joined[firstOf(group + 1) - 1]!.end,
  }))
}
