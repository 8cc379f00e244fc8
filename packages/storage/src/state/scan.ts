import { type Clock, type Key, keyAfter } from '@cordillera/base'
import {
  decodeStoredValue,
  isExpired,
  type ScanEntry,
  type ScanPage,
  type ScanPlan,
  type Span,
  withExpiry,
} from '@cordillera/ranges'
import { dataSpan, historySpan, keyOfData, keyOfHistory } from './engine/engine-keys.js'
import { closeAll } from './engine/read-rows.js'
import type { EngineIterator, EngineSnapshot, StateEngine } from './engine/state-engine.js'
import { decodeHistoryAt, findHistory, weightOf } from './history.js'
import type { Memtables } from './memtable/memtables.js'
import { precedes, type UnflushedEntry, type UnflushedScan } from './memtable/unflushed-scan.js'
import { Page } from './page.js'

/** LevelDB's binding reserves room for a chunk, and keeps it until a full garbage collection. */
const CHUNK_ROWS_MAX = 256
/** Each chunk takes a turn, so chunks grow with the rows that a scan has skipped, up to this. */
const SKIPPING_ROWS_MAX = 1_024

/** After old versions of one key with this weight, a seek is cheaper than reading on. */
const WEIGHT_BEFORE_SEEK = 100_000

const SCANS_MIN = 8
const BYTES_PER_SCAN = 4 << 20
const BACKLOG_MS = 1_000
/** After a row of n times `bytes`, only an nth of the scans may run for `ms`. */
const LARGE_ROW = { bytes: 1 << 20, ms: 30_000, scansMin: 2 }

/**
 * Limits the scans that have iterators, and queues the others. An iterator holds a decompressed
 * block of each table that it merges, so even a small page can cost many times the largest row.
 */
export class ScanSlots {
  readonly #clock: Clock
  readonly #slots: number
  #running = 0
  #reduced = { slots: 0, untilMs: Number.NEGATIVE_INFINITY }
  readonly #waiting = new Set<{ readonly sinceMs: number; resolve(): void }>()

  constructor(memoryBytesMax: number, clock: Clock) {
    this.#clock = clock
    this.#slots = Math.max(SCANS_MIN, Math.floor(memoryBytesMax / BYTES_PER_SCAN))
  }

  get hasBacklog(): boolean {
    const [oldest] = this.#waiting
    return oldest !== undefined && this.#clock.now() - oldest.sinceMs >= BACKLOG_MS
  }

  get #limit(): number {
    return this.#clock.now() < this.#reduced.untilMs ? this.#reduced.slots : this.#slots
  }

  onRow(bytes: number): void {
    if (bytes <= LARGE_ROW.bytes) return
    const slots = Math.max(LARGE_ROW.scansMin, Math.round((this.#slots * LARGE_ROW.bytes) / bytes))
    if (slots <= this.#limit) this.#reduced = { slots, untilMs: this.#clock.now() + LARGE_ROW.ms }
  }

  /** Returns a promise only if the scan must wait. */
  take(): Promise<void> | undefined {
    if (this.#waiting.size === 0 && this.#running < this.#limit) return void this.#running++
    return new Promise((resolve) => this.#waiting.add({ sinceMs: this.#clock.now(), resolve }))
  }

  release(): void {
    this.#running--
    for (const next of this.#waiting) {
      if (this.#running >= this.#limit) return
      this.#running++
      this.#waiting.delete(next)
      next.resolve()
    }
  }
}

/** Reads a page. Captures the memtables and the engine before its first await, so they agree. */
export async function scanPage(
  engine: StateEngine,
  memtables: Memtables,
  plan: ScanPlan,
  hasHistory: boolean,
  slots: ScanSlots,
): Promise<ScanPage> {
  const { at, limit, bytesMax, values, isCount = false } = plan
  const page = new Page({ limit, bytesMax, values, isCount })
  const unflushed = memtables.openScan(plan)
  if (unflushed === undefined) return { entries: [], more: false }
  const snapshot = engine.snapshot()
  const { span } = unflushed
  let newest: ColumnCursor | undefined
  let older: ColumnCursor | undefined
  let isSpanKnown = false
  const turn = slots.take()
  if (turn !== undefined) await turn
  try {
    newest = new ColumnCursor(snapshot, span, 'data', plan, page)
    if (at > 0 && hasHistory) older = new ColumnCursor(snapshot, span, 'history', plan, page)
    await fillPage(page, unflushed, newest, older, plan)
    if (page.entries.length > 0) unflushed.markLive(page.entries[0]!.key)
    // Either column may hold a version that only later snapshots see.
    isSpanKnown = older === undefined && !newest.hasNewerRows
  } finally {
    let isIntact = false
    try {
      await closeAll(newest?.iterator, older?.iterator, snapshot)
      isIntact = true
    } finally {
      memtables.closeScan(unflushed, isSpanKnown && isIntact)
      slots.release()
    }
  }
  return { entries: page.entries, more: page.full }
}

/** Passes a page on once the tables that it came from are verified. See `ScanPlan.isVerified`. */
export async function verifyPage(
  engine: StateEngine,
  { start, end, reverse }: ScanPlan,
  page: ScanPage,
): Promise<ScanPage> {
  const last = page.more ? page.entries.at(-1)?.key : undefined
  const read = last === undefined ? { start, end } : reverse ? { start: last, end } : { start, end: keyAfter(last) }
  await engine.verify?.([dataSpan(read), historySpan(read)])
  return page
}

/** Merges unflushed entries with the engine's rows. For equal keys, the unflushed entry wins. */
async function fillPage(
  page: Page,
  scan: UnflushedScan,
  newest: ColumnCursor,
  older: ColumnCursor | undefined,
  { reverse }: ScanPlan,
): Promise<void> {
  const unflushed = scan.entries
  let at = 0
  for (;;) {
    // One extra row shows whether there is more.
    const count = Math.min(Math.max(1, page.room + 1), CHUNK_ROWS_MAX)
    const rows = await (older === undefined ? newest.next(count) : nextMerged(newest, older, count, reverse))
    scan.copy(rows.at(-1)?.key)
    if (rows.length === 0) break
    for (const { key, version, value, expiresAt } of rows) {
      while (at < unflushed.length && precedes(unflushed[at]!.key, key, reverse)) {
        if (!tryAdd(page, unflushed[at++]!)) return
      }
      const isHidden = at < unflushed.length && unflushed[at]!.key === key
      const fits = isHidden ? tryAdd(page, unflushed[at++]!) : page.tryAdd(key, version, value, expiresAt)
      if (!fits) return
    }
  }
  while (at < unflushed.length) if (!tryAdd(page, unflushed[at++]!)) return
}

/**
 * Merges the visible rows of two columns. Reads each column only as far as the other requires,
 * because searching for its next visible row could scan the whole span.
 */
async function nextMerged(a: ColumnCursor, b: ColumnCursor, count: number, reverse: boolean): Promise<ScanEntry[]> {
  const rows: ScanEntry[] = []
  while (rows.length < count) {
    const first = a.peek
    const second = b.peek
    // A large flush copies values to the history before it replaces them.
    if (first && second && first.key === second.key) b.take()
    else if (first && second) rows.push((precedes(first.key, second.key, reverse) ? a : b).take())
    else if (first && b.isPast(first.key)) rows.push(a.take())
    else if (second && a.isPast(second.key)) rows.push(b.take())
    else {
      const [one, other] = [a, b].filter((cursor) => cursor.peek === undefined && !cursor.isAtEnd)
      // Rows can be large, and only the caller knows when its page is full.
      if (one === undefined || rows.length > 0) break
      await (other !== undefined && one.isAheadOf(other) ? other : one).fill(count)
    }
  }
  return rows
}

/** Buffers the rows of one column that are visible to a scan. */
class ColumnCursor {
  iterator: EngineIterator
  readonly #snapshot: EngineSnapshot
  readonly #span: Span
  readonly #column: 'data' | 'history'
  readonly #plan: ScanPlan
  readonly #page: Page
  #rows: ScanEntry[] = []
  #position = 0
  /** The last key read, visible or not. More versions of it may follow. */
  #reached: Key | undefined
  /** The weight of the latest chunks that had no other key than `#reached`. */
  #repeatedWeight = 0
  /** The key of the last visible row. */
  #found: Key | undefined
  isAtEnd = false
  hasNewerRows = false
  #rowsRead = 0

  constructor(snapshot: EngineSnapshot, span: Span, column: 'data' | 'history', plan: ScanPlan, page: Page) {
    this.iterator = snapshot.iterate({ reverse: plan.reverse, ...(column === 'data' ? dataSpan : historySpan)(span) })
    this.#snapshot = snapshot
    this.#span = span
    this.#column = column
    this.#plan = plan
    this.#page = page
  }

  get peek(): ScanEntry | undefined {
    return this.#rows[this.#position]
  }

  take(): ScanEntry {
    return this.#rows[this.#position++]!
  }

  /** Whether all rows that are not buffered yet come after `key`. */
  isPast(key: Key): boolean {
    return this.isAtEnd || (this.#reached !== undefined && precedes(key, this.#reached, this.#plan.reverse))
  }

  isAheadOf(other: ColumnCursor): boolean {
    return this.#reached !== undefined && (other.#reached === undefined || this.isPast(other.#reached))
  }

  /** Replaces the buffer with the visible rows, if any, of the next chunk. */
  async fill(count: number): Promise<void> {
    const skipped = this.#rowsRead - this.#page.entries.length
    const chunk = await this.iterator.next(Math.max(count, Math.min(skipped, SKIPPING_ROWS_MAX)))
    this.#rowsRead += chunk.length
    const { at } = this.#plan
    const isData = this.#column === 'data'
    this.#rows = []
    this.#position = 0
    for (const [key, bytes] of chunk) {
      const row = isData ? this.#decodeData(key, bytes) : decodeHistoryAt(key, bytes, at)
      if (row !== undefined) this.#rows.push(row)
    }
    const last = chunk.at(-1)
    const reached = last && (isData ? keyOfData(last[0]) : keyOfHistory(last[0]))
    this.#repeatedWeight = reached === this.#reached ? this.#repeatedWeight + weightOf(chunk) : 0
    this.#reached = reached
    this.#found = this.#rows.at(-1)?.key ?? this.#found
    this.isAtEnd = last === undefined
    if (reached !== undefined && this.#repeatedWeight >= WEIGHT_BEFORE_SEEK) await this.#seekPast(reached)
  }

  /** A key may have been overwritten millions of times while a long scan holds its snapshot. */
  async #seekPast(key: Key): Promise<void> {
    const { at, reverse } = this.#plan
    const row = this.#found === key ? undefined : await findHistory(this.#snapshot, key, at)
    if (row !== undefined) this.#rows.push(row)
    const { start, end } = this.#span
    const rest = reverse ? { start, end: key } : { start: keyAfter(key), end }
    const passed = this.iterator
    this.iterator = this.#snapshot.iterate({ reverse, ...historySpan(rest) })
    await passed.close()
  }

  /** For a scan of this column alone. Returns no rows only at the end. */
  async next(count: number): Promise<ScanEntry[]> {
    do await this.fill(count)
    while (this.#rows.length === 0 && !this.isAtEnd)
    return this.#rows
  }

  #decodeData(engineKey: Key, bytes: Uint8Array): ScanEntry | undefined {
    const { at } = this.#plan
    const stored = decodeStoredValue(bytes)
    const { version, value } = stored
    if (version > at) this.hasNewerRows = true
    const isVisible = at === 0 || (version <= at && !isExpired(stored, at))
    return isVisible ? withExpiry({ key: keyOfData(engineKey), version, value }, stored.expiresAt) : undefined
  }
}

function tryAdd(page: Page, { key, version, value, expiresAt }: UnflushedEntry): boolean {
  return value === undefined || page.tryAdd(key, version, value, expiresAt)
}
