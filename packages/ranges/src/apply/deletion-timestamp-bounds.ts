import { Buffer } from 'node:buffer'
import { type ByteReader, type ByteWriter, fnvOfKey, type Key, type Version } from '@cordillera/base'
import { malformed } from '../codec.js'
import { TIMESTAMPS_PER_MS } from '../data/expiry.js'
import { SYSTEM_SPAN } from '../data/keyspace.js'
import type { Descriptor } from '../descriptors/descriptor.js'

/**
 * An upper bound on when each key was last deleted. This lets a transaction notice that a key was
 * created and deleted again after its snapshot. Part of the range's replicated state.
 *
 * It is the lower of two bounds, each of limited size. Keys hash to cells, and each cell keeps its
 * latest deletion. The other bound keeps recent deletions exactly, and older ones in spans. A span
 * is joined with its most similar neighbour, so deletions under one prefix spare keys under another.
 */
export class DeletionTimestampBounds {
  /** Allocated lazily, because most ranges never see a deletion. */
  #cells: Float64Array | undefined
  /** By the head of the key, oldest first. A span would spread them to all keys in it. */
  #recent: Map<Key, Version> | undefined
  /**
   * The version of the first entry in `#recent`, or 0 if unknown. To find that entry, V8 steps over
   * all that were deleted before it, and those can be thousands.
   */
  #firstVersion: Version = 0
  /** Sorted and disjoint. */
  #spans: DeletedSpan[] = []

  of(key: Key): Version {
    if (this.#cells === undefined) return 0
    const head = key.slice(0, HEAD_LENGTH)
    const span = this.#spans[this.#indexOf(head)]
    const older = span === undefined || span.first > head ? 0 : span.version
    return Math.min(Math.max(older, this.#recent?.get(head) ?? 0), this.#cells[cellOf(key)]!)
  }

  /** `recentMax` comes from {@link recentDeletionsMax}. */
  note(key: Key, version: Version, recentMax = RECENT_MAX): void {
    if (version === 0) return
    this.#cells ??= new Float64Array(CELLS)
    const cell = cellOf(key)
    if (version > this.#cells[cell]!) this.#cells[cell] = version
    // A slice would keep the whole key in memory.
    const head = key.length > HEAD_LENGTH ? Buffer.from(key, 'latin1').toString('latin1', 0, HEAD_LENGTH) : key
    this.#noteRecent(head, version, recentMax)
  }

  /** Keeps more exact deletions than usual only while they are new. True if it has evicted any. */
  advance(now: Version): boolean {
    const size = this.#recent?.size ?? 0
    if (size > RECENT_MAX) this.#evict(RECENT_MAX, now - EXTRA_RECENT_MS * TIMESTAMPS_PER_MS)
    return size > (this.#recent?.size ?? 0)
  }

  #noteRecent(head: Key, version: Version, recentMax: number): void {
    this.#recent ??= new Map()
    const recent = this.#recent
    const earlier = recent.get(head)
    if (earlier !== undefined) recent.delete(head)
    if (earlier === this.#firstVersion) this.#firstVersion = 0
    recent.set(head, Math.max(version, earlier ?? 0))
    if (recent.size > recentMax) this.#evict(recentMax / 2, Number.POSITIVE_INFINITY)
  }

  /** Moves the oldest exact deletions into spans, until `keep` are left or one is not `before`. */
  #evict(keep: number, before: Version): void {
    const recent = this.#recent!
    if (this.#firstVersion > 0 && this.#firstVersion >= before) return
    for (const [oldest, deletedAt] of recent) {
      this.#firstVersion = deletedAt
      if (recent.size <= keep || deletedAt >= before) break
      recent.delete(oldest)
      this.#noteInSpans(oldest, deletedAt)
    }
  }

  #noteInSpans(head: Key, version: Version): void {
    const index = this.#indexOf(head)
    const span = this.#spans[index]
    if (span !== undefined && span.first <= head) span.version = Math.max(span.version, version)
    else if (span === undefined) this.#spans.push({ first: head, last: head, version })
    else this.#spans.splice(index, 0, { first: head, last: head, version })
    if (this.#spans.length > SPANS_MAX) this.#spans = coarsened(this.#spans)
  }

  /** The index of the first span that does not end before `head`. */
  #indexOf(head: Key): number {
    // A `clear` deletes in ascending order.
    if (this.#spans.length > 0 && this.#spans[this.#spans.length - 1]!.last < head) return this.#spans.length
    let low = 0
    for (let high = this.#spans.length; low < high;) {
      const middle = (low + high) >>> 1
      if (this.#spans[middle]!.last < head) low = middle + 1
      else high = middle
    }
    return low
  }

  /** Returns a new instance with the deletions of both. */
  unite(other: DeletionTimestampBounds): DeletionTimestampBounds {
    const united = new DeletionTimestampBounds()
    const [cells, others] = [this.#cells ?? other.#cells, other.#cells ?? this.#cells]
    if (cells !== undefined) united.#cells = cells.map((version, cell) => Math.max(version, others![cell]!))
    const spans = [...this.#spans, ...other.#spans]
      .map((span) => ({ ...span }))
      .sort((a, b) => Number(a.first > b.first) - Number(a.first < b.first))
    united.#spans = joined(spans, (previous, i) => spans[i]!.first <= previous.last)
    while (united.#spans.length > SPANS_MAX) united.#spans = coarsened(united.#spans)
    const recent = [...(this.#recent ?? []), ...(other.#recent ?? [])].sort((a, b) => a[1] - b[1])
    for (const [head, version] of recent) united.#noteRecent(head, version, RECENT_MAX)
    return united
  }

  encode(writer: ByteWriter): void {
    const used = [...(this.#cells?.entries() ?? [])].filter(([, version]) => version > 0)
    writer.varint(used.length)
    for (const [cell, version] of used) writer.u8(cell).varint(version)
    if (used.length === 0) return
    writer.varint(this.#spans.length)
    for (const { first, last, version } of this.#spans)
      writer
        .key(first)
        .key(last === first ? '' : last)
        .varint(version)
    writer.varint(this.#recent?.size ?? 0)
    this.#recent?.forEach((version, head) => {
      writer.key(head).varint(version)
    })
  }

  static decode(reader: ByteReader): DeletionTimestampBounds {
    const times = new DeletionTimestampBounds()
    const count = reader.varint()
    if (count > CELLS) throw malformed('deletion times', 'too many cells')
    if (count > 0) times.#cells = new Float64Array(CELLS)
    for (let i = 0; i < count; i++) times.#cells![reader.u8()] = reader.varint()
    for (let left = count === 0 ? 0 : reader.varint(); left > 0; left--) {
      const first = reader.key(HEAD_LENGTH)
      times.#spans.push({ first, last: reader.key(HEAD_LENGTH) || first, version: reader.varint() })
    }
    for (let left = count === 0 ? 0 : reader.varint(); left > 0; left--)
      times.#noteRecent(reader.key(HEAD_LENGTH), reader.varint(), STANDALONE_RECENT_MAX)
    return times
  }
}

/** No key from `first` to `last`, inclusive, was deleted after `version`. */
interface DeletedSpan {
  readonly first: Key
  last: Key
  version: Version
}

/**
 * These limits bound the metadata that a flush writes for a range. Lower ones would make more
 * transactions conflict with deletions of other keys.
 */
const RECENT_MAX = 256
const SPANS_MAX = 512
/** As many as 64 ranges keep, which would hold about 3 GB. */
const STANDALONE_RECENT_MAX = 64 * RECENT_MAX
/** Few transactions last longer. After this time, the metadata shrinks to its usual size. */
const EXTRA_RECENT_MS = 30_000
/** The *head* of a key is this many leading bytes. Keeping only heads bounds the size. */
const HEAD_LENGTH = 160

/**
 * How many deletions a range may keep exactly. The one range of a standalone database keeps more,
 * or a queue anywhere in it would push out the deletions that other transactions depend on.
 */
export function recentDeletionsMax({ start, end, replicas }: Descriptor): number {
  return replicas.length === 1 && start === SYSTEM_SPAN.end && end === null ? STANDALONE_RECENT_MAX : RECENT_MAX
}

/**
 * Joins a quarter of the spans to the neighbours most like them. Among equal ones, it joins the
 * first. It runs once for every 128 deleted keys, so it counts the gaps instead of sorting them.
 */
function coarsened(spans: readonly DeletedSpan[]): DeletedSpan[] {
  const shared = spans.map(({ first }, index) => (index === 0 ? -1 : sharedLength(spans[index - 1]!.last, first)))
  const counts = new Array<number>(HEAD_LENGTH + 1).fill(0)
  for (let index = 1; index < spans.length; index++) counts[shared[index]!]!++
  let least = HEAD_LENGTH
  let ties = spans.length >> 2
  while (ties > counts[least]!) ties -= counts[least--]!
  return joined(spans, (_, index) => shared[index]! > least || (shared[index] === least && ties-- > 0))
}

function sharedLength(a: Key, b: Key): number {
  const lengthMax = Math.min(a.length, b.length)
  let length = 0
  while (length < lengthMax && a.charCodeAt(length) === b.charCodeAt(length)) length++
  return length
}

/** Joins each of the sorted spans that `joins` selects to the one before it, which it changes. */
function joined(
  spans: readonly DeletedSpan[],
  joins: (previous: DeletedSpan, index: number) => boolean,
): DeletedSpan[] {
  const result: DeletedSpan[] = []
  let previous: DeletedSpan | undefined
  for (let index = 0; index < spans.length; index++) {
    const span = spans[index]!
    if (previous !== undefined && joins(previous, index)) {
      if (span.last > previous.last) previous.last = span.last
      previous.version = Math.max(previous.version, span.version)
    } else {
      previous = span
      result.push(span)
    }
  }
  return result
}

/** A cell's index must fit in one byte. */
const CELLS = 256

/** Folded FNV-1a. Replicas must agree on it, so a change needs a new dedup table format. */
function cellOf(key: Key): number {
  const hash = fnvOfKey(key)
  return (hash ^ (hash >>> 8) ^ (hash >>> 16) ^ (hash >>> 24)) & (CELLS - 1)
}
