import { assert, type Key, keyAfter, type Version } from '@cordillera/base'
import {
  type Descriptor,
  isExpired,
  type ScanPlan,
  type Span,
  type VersionedValue,
  type Write,
  withExpiry,
} from '@cordillera/ranges'
import { Page } from '../page.js'
import { Memtable } from './memtable.js'
import { lowerBound } from './sorted-runs.js'
import { hashOf, type WriteTable } from './write-table.js'

/**
 * A store's memtables. Writes go to the *active* one. A flush makes it *immutable* and writes it
 * out. It then stays *cached* for point reads.
 *
 * The newest memtable that has a key wins, so cached memtables must be evicted oldest first.
 */
export class Memtables {
  readonly #memoryBytesMax: number
  readonly #hashSeed: number
  readonly #cachedMax: number
  #active: Memtable
  #immutable: Memtable | undefined
  /** Newest first. */
  readonly #cached: Memtable[] = []
  #cachedBytes = 0
  /** An evicted table, kept for reuse because fresh pages are expensive. */
  #spare: WriteTable | undefined

  /** Unflushed writes have first claim on `memoryBytesMax`. The cache gets the rest. */
  constructor(memoryBytesMax: number, hashSeed: number, cachedMax = CACHED_MEMTABLES_MAX) {
    this.#cachedMax = cachedMax
    this.#memoryBytesMax = memoryBytesMax
    this.#hashSeed = hashSeed
    this.#active = new Memtable(hashSeed)
  }

  get unflushedBytes(): number {
    return this.#active.bytes + (this.#immutable === undefined ? 0 : this.#immutable.bytes)
  }

  /** An estimate of the span's unflushed keys and values. */
  bytesIn(span: Span): number {
    return this.#active.sizes.bytesIn(span) + (this.#immutable?.sizes.bytesIn(span) ?? 0)
  }

  /** `otherBytes` is further memory that only a flush can free. */
  isFull(otherBytes: number): boolean {
    return this.unflushedBytes + otherBytes >= this.#memoryBytesMax
  }

  bytesToFlush(includesHistory: boolean): number {
    return includesHistory ? this.#active.bytes : this.#active.distinctBytes
  }

  /** Returns undefined if the caller must ask the engine. */
  get(key: Key): Write | undefined {
    const hash = hashOf(key, this.#hashSeed)
    return this.#active.find(key, hash) ?? this.#immutable?.find(key, hash) ?? this.#flushed(key, hash)
  }

  /**
   * The write visible at `at`, or where to look next. `history` means that the engine's newest
   * version is known to be above `at`.
   */
  getAt(key: Key, at: Version): Write | 'engine' | 'history' {
    const hash = hashOf(key, this.#hashSeed)
    const unflushed = this.#active.find(key, hash, at) ?? this.#immutable?.find(key, hash, at)
    if (unflushed !== undefined) return unflushed
    const flushed = this.#flushed(key, hash)
    if (flushed === undefined) return 'engine'
    return flushed.version <= at ? flushed : 'history'
  }

  /** The engine's newest version of the key, if cached. */
  flushed(key: Key): Write | undefined {
    return this.#flushed(key, hashOf(key, this.#hashSeed))
  }

  #flushed(key: Key, hash: number): Write | undefined {
    for (const memtable of this.#cached) {
      const write = memtable.find(key, hash)
      if (write !== undefined) return write
    }
    return undefined
  }

  write(descriptor: Descriptor, writes: readonly Write[], safePoint: Version): void {
    this.#active.write(descriptor, writes, safePoint)
    if (this.#cachedBytes > 0) this.#trim()
  }

  /** Makes the active memtable immutable and returns it. */
  freeze(): Memtable {
    assert(this.#immutable === undefined, 'only one memtable is flushed at a time')
    this.#immutable = this.#active
    this.#active = new Memtable(this.#hashSeed, this.#spare)
    this.#spare = undefined
    return this.#immutable
  }

  onFlushed(): void {
    const immutable = this.#immutable
    assert(immutable !== undefined, 'a flushed memtable is immutable')
    this.#immutable = undefined
    immutable.convertToCache()
    const newest = this.#cached[0]
    const small = immutable.writes.keyCount <= ABSORBED_ENTRIES_MAX
    if (small && newest !== undefined && newest.bytes + immutable.bytes <= this.#memoryBytesMax / 2)
      newest.absorb(immutable)
    else this.#cached.unshift(immutable)
    this.#cachedBytes = this.#cached.reduce((sum, { bytes }) => sum + bytes, 0)
    this.#trim()
  }

  dropCache(): void {
    this.#cached.length = 0
    this.#cachedBytes = 0
  }

  /**
   * Returns the span's unflushed entries and tombstones at `at` (0 for the newest), in scan order.
   * Stops one entry past a full page. Later writes do not affect the result.
   */
  collect(plan: ScanPlan): UnflushedPage {
    const { start, end, at, reverse, limit, bytesMax, values } = plan
    const memtables = this.#immutable === undefined ? [this.#active] : [this.#active, this.#immutable]
    const cursors = openCursors(memtables, plan)
    const page = new Page({ limit, bytesMax, values })
    const entries: UnflushedEntry[] = []
    for (;;) {
      const key = takeNext(cursors, reverse)
      if (key === undefined) return { entries, span: plan }
      const hash = hashOf(key, this.#hashSeed)
      const newest = at === 0 ? undefined : at
      const seen = this.#active.find(key, hash, newest) ?? this.#immutable?.find(key, hash, newest)
      if (seen === undefined) continue
      const { version } = seen
      const value = at > 0 && isExpired(seen, at) ? undefined : seen.value
      entries.push(withExpiry({ key, version, value }, seen.expiresAt))
      if (value === undefined || page.tryAdd(key, version, value)) continue
      return { entries, span: reverse ? { start: key, end } : { start, end: keyAfter(key) } }
    }
  }

  /** The span's unflushed keys, in any order and possibly repeated. */
  *unflushedKeys(span: Span): Iterable<Key> {
    const unflushed = [this.#active, this.#immutable].filter((memtable) => memtable !== undefined)
    for (const { run, from, to } of openCursors(unflushed, span)) yield* run.slice(from, to)
  }

  #trim(): void {
    const bytesMax = this.#memoryBytesMax - this.unflushedBytes
    while (this.#cached.length > this.#cachedMax || (this.#cached.length > 0 && this.#cachedBytes > bytesMax)) {
      const dropped = this.#cached.pop()!
      this.#cachedBytes -= dropped.bytes
      if (dropped.writes.bytes > SPARE_BYTES_MAX) continue
      dropped.writes.clear()
      this.#spare = dropped.writes
    }
  }
}

export interface UnflushedPage {
  readonly entries: readonly UnflushedEntry[]
  /** The part of the requested span that the page can reach. */
  readonly span: Span
}

export interface UnflushedEntry {
  readonly expiresAt?: Version | undefined
  readonly key: Key
  readonly version: Version
  /** Undefined if deleted or expired. */
  readonly value: Uint8Array | undefined
}

/** Each cached memtable adds a lookup to every cache miss. */
const CACHED_MEMTABLES_MAX = 4
/** Larger tables are not reused. A typical table of small values fits. */
const SPARE_BYTES_MAX = 32 << 20
/** A memtable up to this size is merged into the newest cached one. */
const ABSORBED_ENTRIES_MAX = 2048

/** The unread part `[from, to)` of a sorted run. */
interface Cursor {
  readonly run: readonly Key[]
  from: number
  to: number
}

function openCursors(memtables: readonly Memtable[], span: Span): Cursor[] {
  const cursors: Cursor[] = []
  for (const memtable of memtables) {
    for (const run of memtable.runsOver(span)) {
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
    if (key !== undefined && (next === undefined || (reverse ? key > next : key < next))) next = key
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

/** Returns undefined for a tombstone. */
export function valueOfWrite({ version, value, expiresAt }: Write): VersionedValue | undefined {
  if (value === undefined) return undefined
  return expiresAt === undefined ? { version, value } : { version, value, expiresAt }
}
