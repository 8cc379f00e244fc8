import type { Buffer } from 'node:buffer'
import type { Key } from '@cordillera/base'

type Row = [key: Key, value: Buffer]

/** Part of the interface that `abstract-level` documents for implementers. It applies no limit. */
export interface UnguardedIterator {
  _nextv(size: number): Promise<Row[]>
  close(): Promise<void>
}

/**
 * One iterator of `classic-level`, whose status is read even if it stops before the end of its
 * span.
 *
 * LevelDB skips a block that it cannot read, and only notes that in the iterator's status.
 * `classic-level` looks at the status when an iterator ends. There are two ways to end one early:
 *
 * - A `limit` ends it during the read of its last row, at the price of one more step in LevelDB.
 * - Aborting it takes another trip through the thread pool, but neither a seek nor a read.
 */
export class StatusIterator {
  readonly #iterator: UnguardedIterator
  #rowsLeft: number
  #abort = (): void => {}
  /** Kept for {@link end}, because the caller may never ask for the chunk that failed. */
  #failure: unknown

  /** `open` must pass the limit and the signal to `classic-level`. */
  constructor(limit: number, open: (limit: number, signal: AbortSignal) => UnguardedIterator) {
    const addEventListener = (_type: string, abort: () => void): void => {
      this.#abort = abort
    }
    // A real signal costs more than the read of a short page.
    this.#iterator = open(limit, {
      aborted: false,
      addEventListener,
      removeEventListener() {},
    } as unknown as AbortSignal)
    this.#rowsLeft = limit
  }

  get isAtLimit(): boolean {
    return this.#rowsLeft === 0
  }

  async next(count: number): Promise<Row[]> {
    try {
      // The limit ends an iterator only when a read tries to go past it.
      const rows = await this.#iterator._nextv(count >= this.#rowsLeft ? this.#rowsLeft + 1 : count)
      this.#rowsLeft -= rows.length
      return rows
    } catch (error) {
      this.#failure = error
      throw error
    }
  }

  /**
   * Resolves to LevelDB's error, or to undefined if it has skipped nothing. This also frees the
   * native copy of the last rows of an iterator that had not ended, which would stay until a full
   * garbage collection.
   */
  async end(): Promise<unknown> {
    this.#abort()
    try {
      await this.#iterator._nextv(1)
    } catch (error) {
      if ((error as { code?: string }).code !== 'LEVEL_ABORTED') this.#failure ??= error
    }
    return this.#failure
  }

  close(): Promise<void> {
    return this.#iterator.close()
  }
}
