import { NO_BYTES } from '@cordillera/base'
import { isExpired, type ScanPage, type ScanPlan, spanContains } from '@cordillera/ranges'
import { LONG_DELETED_SPAN_KEYS } from '../memtable/deleted-span-cache.js'
import type { MemtableList } from '../memtable/memtable-list.js'
import { precedes, takeNext } from '../memtable/memtable-scan.js'
import { lowerBound } from '../memtable/sorted-runs.js'
import { ScanPageBuilder } from '../scan-page-builder.js'
import type { ScanQueue } from '../scan-queue.js'
import { END_OF_KEYS, type RowCache } from './row-cache.js'

/** The memory of an entry besides its key and value. */
const ENTRY_OVERHEAD_BYTES = 128

/**
 * The cache has no history. Backups and scrubs must read the files, and a count returns nothing that
 * is worth keeping.
 */
export function mayUseRowCache({ at, isBackground, isCount }: ScanPlan, hasHistory: boolean): boolean {
  return !((at > 0 && hasHistory) || isBackground || isCount)
}

/**
 * Answers a scan from the row cache and the memtables, or returns undefined. It never waits, so it
 * needs no snapshot of either.
 */
export function scanCached(
  cache: RowCache,
  memtables: MemtableList,
  requested: ScanPlan,
  queue: ScanQueue,
): ScanPage | undefined {
  if (!queue.allowsHit) return undefined
  const plan = memtables.skipDeleted(requested)
  const page = new ScanPageBuilder(requested)
  if (plan !== undefined && !tryFill(page, cache, memtables, plan)) return undefined
  queue.onHit(page.bytes + ENTRY_OVERHEAD_BYTES * (page.entries.length + 1))
  return { entries: page.entries, more: page.full }
}

/**
 * Merges unflushed writes with cached rows. Returns false at a gap in the cache, and at a long run
 * of deleted keys, which `scanPage` then notes for later scans.
 */
function tryFill(page: ScanPageBuilder, cache: RowCache, memtables: MemtableList, plan: ScanPlan): boolean {
  const { start, at, reverse, values } = plan
  const end = plan.end ?? END_OF_KEYS
  let rows = start < end ? cache.find(reverse ? end : start, reverse) : undefined
  if (rows === undefined) return false
  const cursors = memtables.cursorsOver(plan)
  const step = reverse ? -1 : 1
  let unflushedKey = takeNext(cursors, reverse)
  let skipped = 0
  for (; rows !== undefined; rows = cache.find(reverse ? rows.start : rows.end, reverse)) {
    const { keys } = rows
    const from = start <= rows.start ? 0 : lowerBound(keys, start)
    const to = rows.end <= end ? keys.length : lowerBound(keys, end)
    // The rows that will probably fit. Any others are returned as bytes.
    const textFrom = reverse ? Math.max(from, to - page.room) : from
    const textTo = reverse ? to : Math.min(to, from + page.room)
    const text = values && plan.acceptsText ? rows.tryTextOf(textFrom, textTo) : undefined
    for (let row = reverse ? to - 1 : from; ;) {
      const key = from <= row && row < to ? keys[row] : undefined
      const { length } = page.entries
      if (
        unflushedKey !== undefined &&
        (key === undefined ? spanContains(rows, unflushedKey) : !precedes(key, unflushedKey, reverse))
      ) {
        // If only later snapshots see the write, it does not hide the stored row.
        const write = memtables.unflushedAt(unflushedKey, at)
        if (write !== undefined && key === unflushedKey) row += step
        if (write?.value !== undefined && (at === 0 || !isExpired(write, at)))
          page.tryAdd(unflushedKey, write.version, write.value, write.expiresAt)
        unflushedKey = takeNext(cursors, reverse)
      } else if (key !== undefined) {
        const version = rows.versionAt(row)
        const expiresAt = rows.expiryAt(row)
        if (at === 0 || (version <= at && !isExpired({ expiresAt }, at))) {
          const isInText = text !== undefined && textFrom <= row && row < textTo
          const value = isInText ? rows.textAt(row, text, textFrom) : values ? rows.valueAt(row) : NO_BYTES
          page.tryAdd(key, version, value, expiresAt)
        }
        row += step
      } else break
      if (page.full) return true
      if (page.entries.length > length) skipped = 0
      else if (++skipped >= LONG_DELETED_SPAN_KEYS) return false
    }
    if (reverse ? rows.start <= start : end <= rows.end) return true
  }
  return false
}
