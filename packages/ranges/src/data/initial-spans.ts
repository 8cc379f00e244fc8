import { assert } from '@cordillera/base'
import type { Span } from '../descriptors/descriptor.js'
import { DEFAULT_KEYSPACE, keyspacePrefix, SYSTEM_SPAN } from './keyspace.js'

const INITIAL_RANGES_MAX = 65_536

const PRECISION = 4096

/**
 * The spans of a new cluster's ranges, which cover everything after the system range.
 *
 * Boundaries divide the hex keys of the default keyspace evenly: 16 spans are cut at `1` to `f`.
 * They use the fewest digits that make the division exact, or accurate to 1/4096 of a range.
 */
export function initialSpans(count: number): Span[] {
  assert(Number.isInteger(count) && count >= 1 && count <= INITIAL_RANGES_MAX, 'the number of initial ranges is valid')
  let digits = 1
  while (16 ** digits % count !== 0 && 16 ** digits < count * PRECISION) digits++
  const cells = 16 ** digits
  const prefix = keyspacePrefix(DEFAULT_KEYSPACE)
  const spans: Span[] = []
  let start: string = SYSTEM_SPAN.end
  for (let i = 1; i < count; i++) {
    const cell = Math.floor((i * cells) / count)
    const end = prefix + cell.toString(16).padStart(digits, '0')
    spans.push({ start, end })
    start = end
  }
  spans.push({ start, end: null })
  return spans
}
