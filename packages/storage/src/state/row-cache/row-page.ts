import { Buffer, isAscii } from 'node:buffer'
import type { Key, Version } from '@cordillera/base'
import { type ScanEntry, withExpiry } from '@cordillera/ranges'
import type { BoundedSpan } from '../engine/state-engine.js'
import { lowerBound } from '../memtable/sorted-runs.js'

/** A page is copied whenever it changes, so it is small. A single row may exceed the bytes. */
const PAGE_MAX = { rows: 32, bytes: 32 << 10 }
/** Memory besides keys and values. */
export const OVERHEAD_BYTES = { page: 640, row: 56 }
/** A row's numbers are its version, its expiry or 0, and the end of its value. */
const NUMBERS_PER_ROW = 3

/** All stored rows of a span of user keys. They never change, so scans may return views of them. */
export class RowPage implements BoundedSpan {
  readonly start: Key
  readonly end: Key
  readonly keys: readonly Key[]
  readonly #numbers: number[]
  readonly #values: Buffer
  readonly #isAscii: boolean
  /** The keys that batches have written since the rows were read. May repeat. */
  staleKeys: Key[] = []
  /** The memory that the page takes. */
  bytes: number
  /** The reference bit of the CLOCK algorithm. */
  isUsed = false
  /** The page's position in its budget. */
  slot = 0

  /** Divides a span into one or more pages of similar size. `rows` are in key order. */
  static divide(span: BoundedSpan, rows: readonly ScanEntry[]): RowPage[] {
    const count = Math.ceil(Math.max(1, rows.length / PAGE_MAX.rows, valueBytesOf(rows) / PAGE_MAX.bytes))
    const step = Math.ceil(rows.length / count)
    const pages: RowPage[] = []
    for (let from = 0, { start } = span; start < span.end; from += step) {
      const end = rows[from + step]?.key ?? span.end
      pages.push(new RowPage(start, end, rows.slice(from, from + step)))
      start = end
    }
    return pages
  }

  private constructor(start: Key, end: Key, rows: readonly ScanEntry[]) {
    this.start = start
    this.end = end
    this.keys = rows.map(({ key }) => key)
    this.#numbers = new Array<number>(NUMBERS_PER_ROW * rows.length)
    this.#values = Buffer.allocUnsafeSlow(valueBytesOf(rows))
    this.bytes = OVERHEAD_BYTES.page + start.length + end.length
    let at = 0
    let valueEnd = 0
    for (const { key, version, value, expiresAt = 0 } of rows) {
      this.#values.set(value, valueEnd)
      valueEnd += value.length
      this.#numbers[at++] = version
      this.#numbers[at++] = expiresAt
      this.#numbers[at++] = valueEnd
      this.bytes += OVERHEAD_BYTES.row + key.length + value.length
    }
    this.#isAscii = isAscii(this.#values)
  }

  versionAt(row: number): Version {
    return this.#numbers[NUMBERS_PER_ROW * row]!
  }

  expiryAt(row: number): Version | undefined {
    return this.#numbers[NUMBERS_PER_ROW * row + 1] || undefined
  }

  valueAt(row: number): Uint8Array {
    return this.#values.subarray(this.#offsetOf(row), this.#offsetOf(row + 1))
  }

  /**
   * The values of the rows in `[from, to)` as one string, if they are ASCII. Its slices cost far less
   * than a string for each row.
   */
  tryTextOf(from: number, to: number): string | undefined {
    return this.#isAscii ? this.#values.toString('latin1', this.#offsetOf(from), this.#offsetOf(to)) : undefined
  }

  /** `text` is the result of {@link tryTextOf} for `from`, and must include the row. */
  textAt(row: number, text: string, from: number): string {
    const start = this.#offsetOf(from)
    return text.slice(this.#offsetOf(row) - start, this.#offsetOf(row + 1) - start)
  }

  #offsetOf(row: number): number {
    return row === 0 ? 0 : this.#numbers[NUMBERS_PER_ROW * row - 1]!
  }

  rowsIn(start: Key, end: Key): ScanEntry[] {
    const rows: ScanEntry[] = []
    for (let row = lowerBound(this.keys, start), to = lowerBound(this.keys, end); row < to; row++) {
      const entry = { key: this.keys[row]!, version: this.versionAt(row), value: this.valueAt(row) }
      rows.push(withExpiry(entry, this.expiryAt(row)))
    }
    return rows
  }
}

function valueBytesOf(rows: readonly ScanEntry[]): number {
  return rows.reduce((sum, { value }) => sum + value.length, 0)
}
