import { countWhile, type Key } from '@cordillera/base'
import type { DirectedSpan } from '@cordillera/storage'
import type { TableFile } from './leveldb-files.js'

/** Smaller blocks and rows are covered by the fixed cost of a scan. */
export const LARGE_ROW_BYTES = 32 << 10
/** A page ends with a row that does not fit. Both it and the previous one are copied twice. */
const ROW_COPIES = 4

/** The tables of a database at one moment, after they were verified. */
export interface VerifiedTables {
  readonly tables: readonly (TableFile & { readonly blockBytes: number })[]
  /** The rows of all earlier logs are in these tables. */
  readonly logNumber: number
}

/** Keys from `first` to `last`, and the uncompressed size of their largest block or row. */
export interface LargeRowExtent {
  readonly first: Key
  readonly last: Key
  readonly bytes: number
}

export function joinExtents(a: LargeRowExtent | undefined, b: LargeRowExtent): LargeRowExtent {
  if (a === undefined) return b
  const [first, last] = [a.first < b.first ? a.first : b.first, a.last > b.last ? a.last : b.last]
  return { first, last, bytes: Math.max(a.bytes, b.bytes) }
}

/**
 * Estimates the memory that large rows cost an iterator, before it reads any.
 *
 * An iterator merges *runs*: each table of level 0, and each other level. It holds one decompressed
 * block of every run. That block can lie outside its span, in the next table of the run.
 */
export class IteratorMemoryEstimator {
  readonly #source: { readonly verified: VerifiedTables }
  #verified: VerifiedTables | undefined
  /** Only the runs that have a large block, each in key order. */
  #runs: LargeRowExtent[][] = []
  /** The large rows that no verified table has yet, by the number of their log. */
  readonly #recent = new Map<number, LargeRowExtent>()

  constructor(source: { readonly verified: VerifiedTables }) {
    this.#source = source
  }

  onWritten(logNumber: number, largeRows: LargeRowExtent): void {
    this.#refresh()
    this.#recent.set(logNumber, joinExtents(this.#recent.get(logNumber), largeRows))
  }

  bytesOf({ start, end, reverse }: DirectedSpan): number {
    this.#refresh()
    const blocks: number[] = []
    for (const run of this.#runs) {
      const from = countWhile(run, ({ last }) => last < start)
      const to = countWhile(run, ({ first }) => end === null || first < end)
      const reached = run.slice(reverse ? Math.max(0, from - 1) : from, to + 1)
      blocks.push(reached.reduce((largest, { bytes }) => Math.max(largest, bytes), 0))
    }
    for (const { first, last, bytes } of this.#recent.values()) {
      if (last >= start && (end === null || first < end)) blocks.push(bytes)
    }
    return blocks.reduce((sum, bytes) => sum + bytes, ROW_COPIES * Math.max(0, ...blocks))
  }

  #refresh(): void {
    const { verified } = this.#source
    if (verified === this.#verified) return
    this.#verified = verified
    for (const log of this.#recent.keys()) if (log < verified.logNumber) this.#recent.delete(log)
    const runs = new Map<string, LargeRowExtent[]>()
    for (const table of verified.tables.toSorted((a, b) => a.firstKey.compare(b.firstKey))) {
      const name = table.level === 0 ? `table ${table.number}` : `level ${table.level}`
      const bytes = table.blockBytes < LARGE_ROW_BYTES ? 0 : table.blockBytes
      if (!runs.has(name)) runs.set(name, [])
      runs.get(name)!.push({ first: table.firstKey.toString(), last: table.lastKey.toString(), bytes })
    }
    this.#runs = [...runs.values()].filter((run) => run.some(({ bytes }) => bytes > 0))
  }
}
