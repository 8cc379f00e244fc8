import type { Key, Version } from '@cordillera/base'
import { expiryOfStored, isExpired, type VersionedValue } from '@cordillera/ranges'
import { dataKey, EXPIRIES, expiryKey, readExpiryKey } from './engine-keys.js'
import { isReadFailure, readFailure } from './read-failure.js'
import type { EngineBatch, StateEngine } from './state-engine.js'
import type { Writers } from './writers.js'

/**
 * Which keys of a store expire when, so that nobody has to look for them: an empty row, under its end and its key, for every value
 * with an end that a flush or a snapshot puts into the engine.
 *
 * A row may outlive its value, and is removed when it is due; it is never missing. Values without an end cost nothing here.
 */
export interface DueExpiries {
  /** Their newest values, which are in the engine, have expired. */
  readonly keys: readonly Key[]
  /** Where to go on; undefined: these were the last. */
  readonly next: Key | undefined
}

/** A point read each, in one turn of the event loop. */
const ROWS_AT_ONCE = 256
const NO_BYTES = new Uint8Array(0)

export class ExpiryIndex {
  readonly #engine: StateEngine
  #earliest: Version = Number.POSITIVE_INFINITY

  static async open(engine: StateEngine): Promise<ExpiryIndex> {
    const index = new ExpiryIndex(engine)
    for (const [row] of await index.#rows(EXPIRIES.start, 1)) index.#note(readExpiryKey(row).expiresAt)
    return index
  }

  private constructor(engine: StateEngine) {
    this.#engine = engine
  }

  /** Nothing in the engine expires before; infinity: nothing does at all. */
  get earliest(): Version {
    return this.#earliest
  }

  /** Beside the value, in the batch that puts it. */
  put(batch: EngineBatch, key: Key, expiresAt: Version): void {
    batch.put(expiryKey(expiresAt, key), NO_BYTES)
    this.#note(expiresAt)
  }

  /**
   * What is due at `at`, from `from` on (undefined: from the first), some at a time. Removes the rows among them that have no value any
   * more. A task of the writers': between a look at a value and the end of its row nobody writes.
   */
  async due(
    writers: Writers,
    at: Version,
    from: Key | undefined,
    newestOf: (key: Key) => VersionedValue | undefined,
  ): Promise<DueExpiries> {
    if (from === undefined) this.#earliest = Number.POSITIVE_INFINITY
    const rows = await this.#rows(from ?? EXPIRIES.start, ROWS_AT_ONCE)
    const keys: Key[] = []
    const outlived: Key[] = []
    let isEnd = rows.length < ROWS_AT_ONCE
    for (const [row] of rows) {
      const { expiresAt, key } = readExpiryKey(row)
      if (expiresAt > at) {
        this.#note(expiresAt)
        isEnd = true
        break
      }
      try {
        const stored = this.#engine.get(dataKey(key))
        if (stored !== undefined && expiryOfStored(stored) === expiresAt) {
          this.#note(expiresAt)
          const newest = newestOf(key)
          if (newest !== undefined && isExpired(newest, at)) keys.push(key)
        } else outlived.push(row)
      } catch (error) {
        // Keep the row until the value is written again, and go on with the others.
        if (!isReadFailure(readFailure(error))) throw error
      }
    }
    if (outlived.length > 0) {
      const batch = this.#engine.batch()
      for (const row of outlived) batch.delete(row)
      await writers.write(batch)
    }
    return { keys, next: isEnd ? undefined : `${rows[rows.length - 1]![0]}\x00` }
  }

  #note(expiresAt: Version): void {
    if (expiresAt < this.#earliest) this.#earliest = expiresAt
  }

  async #rows(start: Key, count: number): Promise<readonly (readonly [Key, Uint8Array])[]> {
    const snapshot = this.#engine.snapshot()
    const iterator = snapshot.iterate({ start, end: EXPIRIES.end, reverse: false })
    try {
      return await iterator.next(count)
    } finally {
      await iterator.close()
      await snapshot.close()
    }
  }
}
