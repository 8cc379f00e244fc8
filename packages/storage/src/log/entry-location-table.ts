import { assert, type LogIndex, type Term } from '@cordillera/base'
import type { SegmentTable } from './segment-table.js'

/** Contiguous entries of one term, in one record of the log. */
export interface EntryRun {
  readonly from: LogIndex
  readonly count: number
  readonly term: Term
  readonly sequence: number
  /** The record's position in the segment. It may also hold entries outside the run. */
  readonly offset: number
  readonly byteLength: number
  /** The batch's running checksum before and after the record, to verify it on its own. */
  readonly crcBefore: number
  readonly crcAfter: number
}

const CELLS = 8
const NO_CELLS = new Float64Array(0)
/**
 * A table up to this size shrinks only when it becomes empty. It takes only 8 KiB, so resizing it
 * would gain little.
 */
const KEPT_CELLS = 128 * CELLS

/**
 * Maps a group's indexes to terms and disk locations, and maintains the segments' reference counts.
 * Runs are sorted and disjoint. Gaps occur only during recovery, until rewritten entries fill them.
 *
 * A busy table fills up and nearly empties with every state flush, so it shrinks only by halves.
 */
export class EntryLocationTable {
  #cells = NO_CELLS
  #count = 0

  get count(): number {
    return this.#count
  }

  /** 0 when there is no run. */
  get lastIndex(): LogIndex {
    return this.#count === 0 ? 0 : this.#endOf(this.#count - 1)
  }

  at(position: number): EntryRun {
    const cells = this.#cells
    const c = position * CELLS
    return {
      from: cells[c]!,
      count: cells[c + 1]!,
      term: cells[c + 2]!,
      sequence: cells[c + 3]!,
      offset: cells[c + 4]!,
      byteLength: cells[c + 5]!,
      crcBefore: cells[c + 6]!,
      crcAfter: cells[c + 7]!,
    }
  }

  /** The position of the run that holds `index`, or -1. */
  find(index: LogIndex): number {
    const position = this.#lowerBound(index)
    return position < this.count && this.#cells[position * CELLS]! <= index ? position : -1
  }

  bytesAfter(index: LogIndex): number {
    let bytes = 0
    for (let at = this.#lowerBound(index + 1); at < this.#count; at++) bytes += this.#cells[at * CELLS + 5]!
    return bytes
  }

  termAt(index: LogIndex): Term | undefined {
    const position = this.find(index)
    return position < 0 ? undefined : this.#cells[position * CELLS + 2]
  }

  /** Like {@link find}, but returns -1 if the entry is no longer in the given record. */
  findRecord(index: LogIndex, sequence: number, offset: number): number {
    const position = this.find(index)
    if (position < 0) return -1
    const c = position * CELLS
    return this.#cells[c + 3] === sequence && this.#cells[c + 4] === offset ? position : -1
  }

  hasRunIn(sequence: number): boolean {
    for (let position = 0; position < this.#count; position++) {
      if (this.#cells[position * CELLS + 3] === sequence) return true
    }
    return false
  }

  /** The last index before the newest runs that fit in `bytesMax`, or 0 if all fit. */
  lastBefore(bytesMax: number): LogIndex {
    let position = this.count - 1
    for (let bytes = 0; position >= 0; position--) {
      bytes += this.#cells[position * CELLS + 5]!
      if (bytes > bytesMax) return this.#endOf(position)
    }
    return 0
  }

  push(run: EntryRun, segments: SegmentTable): void {
    assert(run.from > this.lastIndex && run.count > 0, 'runs are added in order')
    this.#insert(this.#count, run, segments)
  }

  truncateFrom(index: LogIndex, segments: SegmentTable): void {
    while (this.#count > 0 && this.#cells[(this.#count - 1) * CELLS]! >= index) {
      this.#release(this.#count - 1, segments)
      this.#count--
    }
    if (this.lastIndex >= index) {
      const c = (this.#count - 1) * CELLS
      this.#cells[c + 1] = index - this.#cells[c]!
    }
  }

  /** Drops the runs that end at or before `index`. */
  dropThrough(index: LogIndex, segments: SegmentTable): void {
    let gone = 0
    while (gone < this.count && this.#endOf(gone) <= index) this.#release(gone++, segments)
    if (gone > 0) this.#remove(0, gone)
  }

  /** Replaces only the indexes that the run covers, then drops compacted runs before it. */
  replace(run: EntryRun, compactedIndex: LogIndex, segments: SegmentTable): void {
    const end = run.from + run.count - 1
    let position = this.#lowerBound(run.from)
    if (position < this.count && this.#cells[position * CELLS]! < run.from) {
      const c = position * CELLS
      const remainder = this.#endOf(position) > end ? this.at(position) : undefined
      this.#cells[c + 1] = run.from - this.#cells[c]!
      position++
      if (remainder) {
        const count = remainder.from + remainder.count - 1 - end
        this.#insert(position, { ...remainder, from: end + 1, count }, segments)
      }
    }
    while (position < this.count && this.#cells[position * CELLS]! <= end) {
      if (this.#endOf(position) > end) {
        const c = position * CELLS
        this.#cells[c + 1] = this.#endOf(position) - end
        this.#cells[c] = end + 1
        break
      }
      this.#release(position, segments)
      this.#remove(position, 1)
    }
    this.#insert(position, run, segments)
    this.dropThrough(Math.min(compactedIndex, run.from - 1), segments)
  }

  clear(segments: SegmentTable): void {
    for (let position = 0; position < this.count; position++) this.#release(position, segments)
    this.#cells = NO_CELLS
    this.#count = 0
  }

  #insert(position: number, run: EntryRun, segments: SegmentTable): void {
    const used = this.#count * CELLS
    if (used === this.#cells.length) this.#resize(Math.max(CELLS, 2 * used))
    const cells = this.#cells
    const c = position * CELLS
    if (c < used) cells.copyWithin(c + CELLS, c, used)
    cells[c] = run.from
    cells[c + 1] = run.count
    cells[c + 2] = run.term
    cells[c + 3] = run.sequence
    cells[c + 4] = run.offset
    cells[c + 5] = run.byteLength
    cells[c + 6] = run.crcBefore
    cells[c + 7] = run.crcAfter
    this.#count++
    segments.retain(run.sequence, run.byteLength)
  }

  #remove(position: number, count: number): void {
    this.#cells.copyWithin(position * CELLS, (position + count) * CELLS, this.#count * CELLS)
    this.#count -= count
    if (this.#count === 0) this.#cells = NO_CELLS
    const { length } = this.#cells
    if (length > KEPT_CELLS && 4 * this.#count * CELLS < length) this.#resize(length / 2)
  }

  #resize(length: number): void {
    const cells = new Float64Array(length)
    cells.set(this.#cells.subarray(0, this.#count * CELLS))
    this.#cells = cells
  }

  #release(position: number, segments: SegmentTable): void {
    segments.release(this.#cells[position * CELLS + 3]!, this.#cells[position * CELLS + 5]!)
  }

  #endOf(position: number): LogIndex {
    return this.#cells[position * CELLS]! + this.#cells[position * CELLS + 1]! - 1
  }

  /** The first run that ends at or after `index`. */
  #lowerBound(index: LogIndex): number {
    let high = this.count
    if (high > 0 && this.#cells[(high - 1) * CELLS]! <= index) return index <= this.#endOf(high - 1) ? high - 1 : high
    let low = 0
    while (low < high) {
      const middle = (low + high) >>> 1
      if (this.#endOf(middle) < index) low = middle + 1
      else high = middle
    }
    return low
  }
}
