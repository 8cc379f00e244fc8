import { assert, type Key, type Version } from '@cordillera/base'
import { type Descriptor, isExpired, type Span, type VersionedValue, type Write } from '@cordillera/ranges'
import { Generation } from './memtable.js'
import { Page, type PageLimits } from './page.js'
import { lowerBound } from './sorted-runs.js'
import { hashOf, type WriteTable } from './write-table.js'

/**
 * Applied writes that the engine does not hold yet, and a cache of those that it does, by generation.
 *
 * Writes go to the *active* generation. A cut makes it the *frozen* one, which never changes again and is written to
 * the engine. Once that is durable it is *clean*: it answers point reads until newer clean generations displace it.
 * The newest generation that knows a key is right; older clean ones are therefore dropped before newer ones.
 */
export class Overlay {
  readonly #memoryBytesMax: number
  readonly #hashSeed: number
  #active: Generation
  #frozen: Generation | undefined
  /** Newest first. */
  readonly #clean: Generation[] = []
  #cleanBytes = 0
  /** Of a generation that was dropped, for one to come: memory that is new to a process is dear. */
  #spare: WriteTable | undefined

  /**
   * `memoryBytesMax` limits everything here. Unflushed writes come first, and the cache gets the
   * rest.
   */
  constructor(memoryBytesMax: number, hashSeed: number) {
    this.#memoryBytesMax = memoryBytesMax
    this.#hashSeed = hashSeed
    this.#active = new Generation(hashSeed)
  }

  /** Bytes that are not durable in the engine yet. */
  get unflushedBytes(): number {
    return this.#active.bytes + (this.#frozen === undefined ? 0 : this.#frozen.bytes)
  }

  /** There is no room for writes until a flush ends. */
  get isFull(): boolean {
    return this.unflushedBytes >= this.#memoryBytesMax
  }

  /** Of what the next cut has: everything, or the newest version of every key. */
  bytesOfNextCut(isHistoryHeld: boolean): number {
    return isHistoryHeld ? this.#active.bytes : this.#active.distinctBytes
  }

  /** What is known of the key; undefined: only the engine knows. */
  get(key: Key): Write | undefined {
    const hash = hashOf(key, this.#hashSeed)
    return this.#active.find(key, hash) ?? this.#frozen?.find(key, hash) ?? this.#flushed(key, hash)
  }

  /**
   * What is known of the key as a snapshot at `at`, not below the safe point, sees it: `engine` when only the engine's
   * newest version, or its history, can tell; `history` when that newest version is known, and above `at`.
   */
  getAt(key: Key, at: Version): Write | 'engine' | 'history' {
    const hash = hashOf(key, this.#hashSeed)
    const unflushed = this.#active.find(key, hash, at) ?? this.#frozen?.find(key, hash, at)
    if (unflushed !== undefined) return unflushed
    const flushed = this.#flushed(key, hash)
    if (flushed === undefined) return 'engine'
    return flushed.version <= at ? flushed : 'history'
  }

  /** The newest version in the engine, as far as it is cached. */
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

  /** See `Generation.write`. */
  write(descriptor: Descriptor, writes: readonly Write[], safePoint: Version): void {
    this.#active.write(descriptor, writes, safePoint)
    if (this.#cleanBytes > 0) this.#trim()
  }

  /** Freezes what was written up to now and returns it. One cut at a time. */
  cut(): Generation {
    assert(this.#frozen === undefined, 'a cut follows the settling of the one before')
    this.#frozen = this.#active
    this.#active = new Generation(this.#hashSeed, this.#spare)
    this.#spare = undefined
    return this.#frozen
  }

  /** The frozen generation is durable in the engine. */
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

  /** Forgets the cache. */
  dropClean(): void {
    this.#clean.length = 0
    this.#cleanBytes = 0
  }

  /**
   * The unflushed entries of a span as a snapshot at `at` sees them (0: the newest), in the direction's order, deletions
   * included; at least as many as a page of these limits can take up, and the one behind it. The result does not change
   * with later writes.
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
  /** Where the page ends at the latest: of the engine nothing beyond is needed, whatever it holds there. */
  readonly span: Span
}

export interface OverlaidEntry {
  readonly key: Key
  readonly version: Version
  /** Undefined: deleted, or expired. */
  readonly value: Uint8Array | undefined
}

/** Every clean generation costs a point read that misses a look-up more. */
const CLEAN_GENERATIONS_MAX = 4
/** More than a usual generation of small values has. */
const SPARE_BYTES_MAX = 32 << 20
/** So few entries are moved into the newest clean generation, at once, rather than kept as one of their own. */
const ABSORBED_ENTRIES_MAX = 2048

/** A place in an ascending run: the keys at `from` (inclusive) to `to` (exclusive) are still to come. */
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

/** The next key in order over all cursors, passed by every one that has it. */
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

/** What readers get of a write; undefined when it deletes. */
export function present({ version, value, expiresAt }: Write): VersionedValue | undefined {
  if (value === undefined) return undefined
  return expiresAt === undefined ? { version, value } : { version, value, expiresAt }
}
