import { assert, type Key, type Version } from '@cordillera/base'
import { type Descriptor, isExpired, type Span, type VersionedValue, type Write } from '@cordillera/ranges'
import { Generation } from './memtable.js'
import { Page, type PageLimits } from './page.js'
import { lowerBound } from './sorted-runs.js'
import { hashOf, type WriteTable } from './write-table.js'

/**
 * A store's memtables. Writes go to the *active* one. A flush makes it *immutable* and writes it
 * out. It then stays *cached* for point reads.
 *
 * The newest memtable that has a key wins, so cached memtables must be evicted oldest first.
 */
export class Overlay {
  readonly #memoryBytesMax: number
  readonly #hashSeed: number
  #active: Generation
  #frozen: Generation | undefined
  /** Newest first. */
  readonly #clean: Generation[] = []
  #cleanBytes = 0
  /** An evicted table, kept for reuse because fresh pages are expensive. */
  #spare: WriteTable | undefined

  /** Unflushed writes have first claim on `memoryBytesMax`. The cache gets the rest. */
  constructor(memoryBytesMax: number, hashSeed: number) {
    this.#memoryBytesMax = memoryBytesMax
    this.#hashSeed = hashSeed
    this.#active = new Generation(hashSeed)
  }

  get unflushedBytes(): number {
    return this.#active.bytes + (this.#frozen === undefined ? 0 : this.#frozen.bytes)
  }

  get isFull(): boolean {
    return this.unflushedBytes >= this.#memoryBytesMax
  }

  bytesOfNextCut(isHistoryHeld: boolean): number {
    return isHistoryHeld ? this.#active.bytes : this.#active.distinctBytes
  }

  /** Returns undefined if the caller must ask the engine. */
  get(key: Key): Write | undefined {
    const hash = hashOf(key, this.#hashSeed)
    return this.#active.find(key, hash) ?? this.#frozen?.find(key, hash) ?? this.#flushed(key, hash)
  }

  /**
   * The write visible at `at`, or where to look next. `history` means that the engine's newest
   * version is known to be above `at`.
   */
  getAt(key: Key, at: Version): Write | 'engine' | 'history' {
    const hash = hashOf(key, this.#hashSeed)
    const unflushed = this.#active.find(key, hash, at) ?? this.#frozen?.find(key, hash, at)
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
    for (const generation of this.#clean) {
      const write = generation.find(key, hash)
      if (write !== undefined) return write
    }
    return undefined
  }

  write(descriptor: Descriptor, writes: readonly Write[], safePoint: Version): void {
    this.#active.write(descriptor, writes, safePoint)
    if (this.#cleanBytes > 0) this.#trim()
  }

  /** Makes the active memtable immutable and returns it. */
  cut(): Generation {
    assert(this.#frozen === undefined, 'a cut follows the settling of the one before')
    this.#frozen = this.#active
    this.#active = new Generation(this.#hashSeed, this.#spare)
    this.#spare = undefined
    return this.#frozen
  }

  settle(): void {
    const frozen = this.#frozen
    assert(frozen !== undefined, 'only what was cut settles')
    this.#frozen = undefined
    frozen.forgetOrder()
    const newest = this.#clean[0]
    const small = frozen.writes.keyCount <= ABSORBED_ENTRIES_MAX
    this.#cleanBytes += frozen.bytes
    if (small && newest !== undefined && newest.bytes + frozen.bytes <= this.#memoryBytesMax / 2) newest.absorb(frozen)
    else this.#clean.unshift(frozen)
    this.#trim()
  }

  dropClean(): void {
    this.#clean.length = 0
    this.#cleanBytes = 0
  }

  /**
   * Returns the span's unflushed entries and tombstones at `at` (0 for the newest), in scan order.
   * Stops one entry past a full page. Later writes do not affect the result.
   */
  collect(span: Span, at: Version, reverse: boolean, limits: PageLimits): Overlaid {
    const generations = this.#frozen === undefined ? [this.#active] : [this.#active, this.#frozen]
    const cursors = openCursors(generations, span)
    const page = new Page(limits)
    const entries: OverlaidEntry[] = []
    for (;;) {
      const key = takeNext(cursors, reverse)
      if (key === undefined) return { entries, span }
      const hash = hashOf(key, this.#hashSeed)
      const newest = at === 0 ? undefined : at
      const seen = this.#active.find(key, hash, newest) ?? this.#frozen?.find(key, hash, newest)
      if (seen === undefined) continue
      const { version } = seen
      const value = at > 0 && isExpired(seen, at) ? undefined : seen.value
      entries.push({ key, version, value })
      if (value === undefined || page.tryAdd(key, version, value)) continue
      return { entries, span: reverse ? { start: key, end: span.end } : { start: span.start, end: `${key}\x00` } }
    }
  }

  #trim(): void {
    const bytesMax = this.#memoryBytesMax - this.unflushedBytes
    while (this.#clean.length > CLEAN_GENERATIONS_MAX || (this.#clean.length > 0 && this.#cleanBytes > bytesMax)) {
      const dropped = this.#clean.pop()!
      this.#cleanBytes -= dropped.bytes
      if (dropped.writes.bytes > SPARE_BYTES_MAX) continue
      dropped.writes.clear()
      this.#spare = dropped.writes
    }
  }
}

export interface Overlaid {
  readonly entries: readonly OverlaidEntry[]
  /** The part of the requested span that the page can reach. */
  readonly span: Span
}

export interface OverlaidEntry {
  readonly key: Key
  readonly version: Version
  /** Undefined if deleted or expired. */
  readonly value: Uint8Array | undefined
}

/** Each cached memtable adds a lookup to every cache miss. */
const CLEAN_GENERATIONS_MAX = 4
/** Above the size of a typical table of small values. */
const SPARE_BYTES_MAX = 32 << 20
/** A memtable up to this size is merged into the newest cached one. */
const ABSORBED_ENTRIES_MAX = 2048

/** The unread part `[from, to)` of a sorted run. */
interface Cursor {
  readonly run: readonly Key[]
  from: number
  to: number
}

function openCursors(generations: readonly Generation[], span: Span): Cursor[] {
  const cursors: Cursor[] = []
  for (const generation of generations) {
    for (const run of generation.runsOver(span)) {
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
export function present({ version, value, expiresAt }: Write): VersionedValue | undefined {
  if (value === undefined) return undefined
  return expiresAt === undefined ? { version, value } : { version, value, expiresAt }
}
