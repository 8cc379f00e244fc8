import type { ByteReader, ByteWriter, Key, Version } from '@cordillera/base'
import { malformed } from '../codec.js'

/**
 * An upper bound on when each key was last deleted. This lets a transaction notice that a key was
 * created and deleted again after its snapshot. Part of the range's replicated state.
 *
 * It is the lower of two bounds, each of limited size. Keys hash to cells, and each cell keeps its
 * latest deletion. Spans keep recent deletions exactly, and join older ones with their most similar
 * neighbours, so that deletions under one prefix do not affect keys under another.
 */
export class DeletionTimes {
  /** Allocated lazily, because most ranges never see a deletion. */
  #cells: Float64Array | undefined
  /** Sorted and disjoint. */
  #spans: DeletedSpan[] = []

  of(key: Key): Version {
    if (this.#cells === undefined) return 0
    const head = key.slice(0, HEAD_LENGTH)
    const span = this.#spans[this.#indexOf(head)]
    return span === undefined || span.first > head ? 0 : Math.min(span.version, this.#cells[cellOf(key)]!)
  }

  note(key: Key, version: Version): void {
    if (version === 0) return
    this.#cells ??= new Float64Array(CELLS)
    const cell = cellOf(key)
    if (version > this.#cells[cell]!) this.#cells[cell] = version
    const head = key.slice(0, HEAD_LENGTH)
    const index = this.#indexOf(head)
    const span = this.#spans[index]
    if (span !== undefined && span.first <= head) span.version = Math.max(span.version, version)
    else this.#spans.splice(index, 0, { first: head, last: head, version })
    if (this.#spans.length > SPANS_MAX) this.#spans = coarsened(this.#spans)
  }

  /** The index of the first span that does not end before `head`. */
  #indexOf(head: Key): number {
    let low = 0
    for (let high = this.#spans.length; low < high; ) {
      const middle = (low + high) >>> 1
      if (this.#spans[middle]!.last < head) low = middle + 1
      else high = middle
    }
    return low
  }

  /** Returns a new instance with the deletions of both. */
  unite(other: DeletionTimes): DeletionTimes {
    const united = new DeletionTimes()
    const [cells, others] = [this.#cells ?? other.#cells, other.#cells ?? this.#cells]
    if (cells !== undefined) united.#cells = cells.map((version, cell) => Math.max(version, others![cell]!))
    const spans = [...this.#spans, ...other.#spans].sort(
      (a, b) => Number(a.first > b.first) - Number(a.first < b.first),
    )
    united.#spans = joined(spans, (previous, i) => spans[i]!.first <= previous.last)
    while (united.#spans.length > SPANS_MAX) united.#spans = coarsened(united.#spans)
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
  }

  static decode(reader: ByteReader): DeletionTimes {
    const times = new DeletionTimes()
    const count = reader.varint()
    if (count > CELLS) throw malformed('deletion times', 'too many cells')
    if (count > 0) times.#cells = new Float64Array(CELLS)
    for (let i = 0; i < count; i++) times.#cells![reader.u8()] = reader.varint()
    for (let left = count === 0 ? 0 : reader.varint(); left > 0; left--) {
      const first = reader.key(HEAD_LENGTH)
      times.#spans.push({ first, last: reader.key(HEAD_LENGTH) || first, version: reader.varint() })
    }
    return times
  }
}

/** No key from `first` to `last`, inclusive, was deleted after `version`. */
interface DeletedSpan {
  readonly first: Key
  last: Key
  version: Version
}

const SPANS_MAX = 512
/** Spans compare only this many leading bytes of a key, which bounds their size. */
const HEAD_LENGTH = 160

/** Joins a quarter of the spans to the neighbours most like them. Spares the newest eighth. */
function coarsened(spans: readonly DeletedSpan[]): DeletedSpan[] {
  const newest = Float64Array.from(spans, ({ version }) => version).sort()[spans.length - (spans.length >> 3)]!
  const gaps: { index: number; shared: number }[] = []
  for (let index = 1; index < spans.length; index++) {
    const [before, after] = [spans[index - 1]!, spans[index]!]
    if (before.version > newest || after.version > newest) continue
    let shared = 0
    while (shared < before.last.length && before.last[shared] === after.first[shared]) shared++
    gaps.push({ index, shared })
  }
  gaps.sort((a, b) => b.shared - a.shared)
  const closed = new Set(gaps.slice(0, spans.length >> 2).map(({ index }) => index))
  return joined(spans, (_, index) => closed.has(index))
}

/** Copies sorted spans, and joins each one that `joins` selects to the one before it. */
function joined(
  spans: readonly DeletedSpan[],
  joins: (previous: DeletedSpan, index: number) => boolean,
): DeletedSpan[] {
  const result: DeletedSpan[] = []
  for (const [index, { first, last, version }] of spans.entries()) {
    const previous = result.at(-1)
    if (previous !== undefined && joins(previous, index)) {
      if (last > previous.last) previous.last = last
      previous.version = Math.max(previous.version, version)
    } else result.push({ first, last, version })
  }
  return result
}

/** A cell's index must fit in one byte. */
const CELLS = 256

/** Folded FNV-1a. Replicas must agree on it, so a change needs a new dedup table format. */
function cellOf(key: Key): number {
  let hash = 0x811c9dc5
  for (let i = 0; i < key.length; i++) hash = Math.imul(hash ^ key.charCodeAt(i), 0x01000193)
  return (hash ^ (hash >>> 8) ^ (hash >>> 16) ^ (hash >>> 24)) & (CELLS - 1)
}
