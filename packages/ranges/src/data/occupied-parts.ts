import { spanContains } from '../descriptors/descriptor.js'
import type { KeySpan } from '../descriptors/span-list.js'
import { CLIENT_PAGE_BYTES_MAX, type ScanBounds, type ScanPage } from './scan.js'

/** With fewer parts, looking first would cost as much as it saves. */
const PARTS_MIN = 8
/** One scan usually crosses this many empty ranges well within its deadline. */
const PARTS_PER_SCAN = 1_024
/** This many parts after a full page count as occupied. Dense data would need a scan for each. */
const DENSE_PARTS = 32
/** Small, because one key proves that a part is occupied. Its further keys are read in vain. */
const PAGE = { limit: 256, bytesMax: CLIENT_PAGE_BYTES_MAX, values: false }

/**
 * Leaves out most of the parts that have no key, for a job that would pay a round trip for each.
 * The parts are adjacent, and in the order of the scan. It may leave out those after `limit` keys.
 *
 * A scan across many ranges of tombstones may time out every time. So `scan` should not retry, but
 * resolve to undefined. All remaining parts then count as occupied.
 */
export async function occupiedParts(
  parts: readonly KeySpan[],
  scan: (bounds: ScanBounds) => Promise<ScanPage | undefined>,
  { reverse = false, limit = Number.POSITIVE_INFINITY } = {},
): Promise<KeySpan[]> {
  const occupied = new Set<KeySpan>()
  for (let next = 0; limit > 0; next++) {
    if (parts.length - next < PARTS_MIN) return [...occupied, ...parts.slice(next)]
    const last = Math.min(next + PARTS_PER_SCAN, parts.length) - 1
    const span = { start: parts[reverse ? last : next]!.start, end: parts[reverse ? next : last]!.end }
    const page = await scan({ reverse, ...span, ...PAGE, limit: Math.min(limit, PAGE.limit) })
    if (page === undefined) return [...occupied, ...parts.slice(next)]
    const { entries, more } = page
    for (const { key } of entries) {
      while (!spanContains(parts[next]!, key)) next++
      occupied.add(parts[next]!)
    }
    limit -= entries.length
    if (!more) next = last
    else if (occupied.size >= PARTS_MIN) {
      for (const part of parts.slice(next + 1, next + 1 + DENSE_PARTS)) occupied.add(part)
      next += DENSE_PARTS
    }
  }
  return [...occupied]
}
