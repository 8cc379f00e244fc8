import { type Key, keyAfter } from '@cordillera/base'
import type { KeySpan, Span } from '@cordillera/ranges'
import { boundOf, type Formatted } from '../encodings/formats.js'

/** An internal option. It is not a symbol, because `abstract-level` drops those from range options. */
export const ENCODED_PREFIX = 'cordillera:prefix'

/** Encoded range options. `gte` and `lte` take precedence over `gt` and `lt`. */
export interface RangeBounds {
  readonly gt?: Formatted | undefined
  readonly gte?: Formatted | undefined
  readonly lt?: Formatted | undefined
  readonly lte?: Formatted | undefined
  /** The span of the option `prefix`, with the prefix of its sublevel. It narrows the bounds. */
  readonly [ENCODED_PREFIX]?: Span | undefined
}

export function spanOf(within: KeySpan, bounds: RangeBounds): KeySpan {
  const prefix = within.start
  let { start, end } = within
  if (bounds.gte !== undefined) start = boundOf(prefix, bounds.gte)
  else if (bounds.gt !== undefined) start = keyAfter(boundOf(prefix, bounds.gt))
  if (bounds.lte !== undefined) end = keyAfter(boundOf(prefix, bounds.lte))
  else if (bounds.lt !== undefined) end = boundOf(prefix, bounds.lt)
  const selected = bounds[ENCODED_PREFIX]
  if (selected === undefined) return { start, end }
  const first = prefix + selected.start
  const after = selected.end === null ? end : prefix + selected.end
  return { start: first > start ? first : start, end: after < end ? after : end }
}

export function isEmptySpan({ start, end }: KeySpan): boolean {
  return start >= end
}

/** The smallest span that contains all keys. `keys` must not be empty. */
export function coveringSpan(keys: readonly Key[]): KeySpan {
  let first = keys[0]!
  let last = first
  for (const key of keys) {
    if (key < first) first = key
    if (key > last) last = key
  }
  return { start: first, end: keyAfter(last) }
}
