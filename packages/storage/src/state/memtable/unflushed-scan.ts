import { type Key, keyAfter, type Version } from '@cordillera/base'
import { isExpired, type ScanPlan, type Span, spanContains, type Write, withExpiry } from '@cordillera/ranges'
import { Page } from '../page.js'
import { cutAt, type DeadSpan } from './dead-spans.js'
import type { Memtable } from './memtable.js'
import { lowerBound } from './sorted-runs.js'

/** A scan passes this many invisible keys before it knows how far the engine's rows take it. */
const SKIPPED_AT_ONCE = 64

export interface UnflushedEntry {
  readonly expiresAt?: Version | undefined
  readonly key: Key
  readonly version: Version
  /** Undefined if deleted or expired. */
  readonly value: Uint8Array | undefined
}

/**
 * A span's unflushed entries and tombstones as of the scan's start, up to one entry past a full
 * page. If there are many tombstones, it copies them only when the scan reaches them.
 */
export class UnflushedScan {
  /** In scan order. Grows with each {@link copy}. */
  readonly entries: UnflushedEntry[] = []
  /** The part of the requested span that the page can reach. */
  span: Span
  /** Starts as the requested span, and is cut at each key that is visible, or may become so. */
  dead: DeadSpan | undefined
  readonly #page: Page
  #next: Key | undefined
  /** The key at which the first {@link copy} stopped. */
  readonly #pausedAt: Key | undefined
  /** The earlier writes of keys that have changed since the scan began. */
  readonly #overwritten = new Map<Key, Write | undefined>()

  constructor(
    readonly requested: ScanPlan,
    readonly plan: ScanPlan,
    readonly cursors: readonly Cursor[],
    readonly find: (key: Key, at?: Version) => Write | undefined,
  ) {
    const { start, end, at, reverse, limit, bytesMax, values } = requested
    this.span = plan
    this.dead = at === 0 ? undefined : { start, end, at, reverse }
    this.#page = new Page({ limit, bytesMax, values })
    this.#next = takeNext(cursors, reverse)
    this.copy(undefined, SKIPPED_AT_ONCE)
    this.#pausedAt = this.#next
  }

  get isCopied(): boolean {
    return this.#next === undefined
  }

  get hasLongDeadSpan(): boolean {
    return this.dead !== undefined && spanContains(this.dead, this.#pausedAt!)
  }

  /** Copies the entries up to and including `last`, or all that the page may need. */
  copy(last?: Key, skippedMax = Number.POSITIVE_INFINITY): void {
    const { start, end, at, reverse } = this.plan
    for (let skipped = 0; this.#next !== undefined && skipped < skippedMax; ) {
      const key = this.#next
      if (last !== undefined && precedes(last, key, reverse)) return
      this.#next = takeNext(this.cursors, reverse)
      const seen = this.#see(key)
      const value = seen === undefined || (at > 0 && isExpired(seen, at)) ? undefined : seen.value
      if (seen !== undefined) this.entries.push(withExpiry({ key, version: seen.version, value }, seen.expiresAt))
      if (value === undefined) skipped++
      else if (!this.#page.tryAdd(key, seen!.version, value)) {
        this.span = reverse ? { start: key, end } : { start, end: keyAfter(key) }
        this.#next = undefined
      }
    }
  }

  beforeWrites(writes: readonly Write[]): void {
    for (const { key } of writes) {
      this.markLive(key)
      if (!this.isCopied && spanContains(this.plan, key)) this.#overwritten.set(key, this.#see(key))
    }
  }

  markLive(key: Key): void {
    if (this.dead !== undefined) cutAt(this.dead, key)
  }

  #see(key: Key): Write | undefined {
    if (this.#overwritten.has(key)) return this.#overwritten.get(key)
    const { at } = this.plan
    const newest = this.find(key)
    if (at === 0 || newest === undefined || newest.version <= at) return newest
    this.markLive(key)
    return this.find(key, at)
  }
}

export function precedes(a: Key, b: Key, reverse: boolean): boolean {
  return reverse ? a > b : a < b
}

/** The unread part `[from, to)` of a sorted run. */
interface Cursor {
  readonly run: readonly Key[]
  from: number
  to: number
}

export function openCursors(memtables: readonly (Memtable | undefined)[], span: Span): Cursor[] {
  const cursors: Cursor[] = []
  for (const memtable of memtables) {
    for (const run of memtable?.runsOver(span) ?? []) {
      const from = lowerBound(run, span.start)
      const to = span.end === null ? run.length : lowerBound(run, span.end)
      if (from < to) cursors.push({ run, from, to })
    }
  }
  return cursors
}

/** Returns the next key in scan order, and advances every cursor that has it. */
function takeNext(cursors: readonly Cursor[], reverse: boolean): Key | undefined {
  let next: Key | undefined
  for (const cursor of cursors) {
    const key = peek(cursor, reverse)
    if (key !== undefined && (next === undefined || precedes(key, next, reverse))) next = key
  }
  if (next === undefined) return undefined
  for (const cursor of cursors) {
    if (peek(cursor, reverse) !== next) continue
    if (reverse) cursor.to--
    else cursor.from++
  }
  return next
}

function peek(cursor: Cursor, reverse: boolean): Key | undefined {
  if (cursor.from >= cursor.to) return undefined
  return cursor.run[reverse ? cursor.to - 1 : cursor.from]
}
