import type { EngineIterator, EngineRow } from '@cordillera/storage'

type Chunk = Promise<readonly EngineRow[]>

/** Most scans end before this many rows, and would waste a chunk that was read ahead. */
const LONG_SCAN_ROWS = 512

/** In a long scan, LevelDB's thread reads the next chunk while the caller works on this one. */
export class ReadAheadIterator implements EngineIterator {
  readonly #iterator: EngineIterator
  #ahead: Chunk | undefined
  #rowsAsked = 0

  constructor(iterator: EngineIterator) {
    this.#iterator = iterator
  }

  next(count: number): Chunk {
    this.#rowsAsked += count
    return this.#rowsAsked < LONG_SCAN_ROWS ? this.#iterator.next(count) : this.#nextAndAhead(count)
  }

  close(): Promise<void> {
    if (this.#ahead === undefined) return this.#iterator.close()
    const close = (): Promise<void> => this.#iterator.close()
    return this.#ahead.then(close, close)
  }

  async #nextAndAhead(count: number): Chunk {
    const rows = await (this.#ahead ?? this.#iterator.next(count))
    if (rows.length > count) {
      this.#ahead = Promise.resolve(rows.slice(count))
      return rows.slice(0, count)
    }
    this.#ahead = rows.length === count ? this.#iterator.next(count) : undefined
    // The caller gets a failure when it asks for that chunk, or closes the iterator.
    this.#ahead?.catch(() => {})
    return rows
  }
}
