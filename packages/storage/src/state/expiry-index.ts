import { type Key, keyAfter, NO_BYTES, type Version } from '@cordillera/base'
import { expiryOfStored, isExpired, type VersionedValue } from '@cordillera/ranges'
import { dataKey, EXPIRIES, expiryKey, readExpiryKey } from './engine/engine-keys.js'
import type { EngineWriter } from './engine/engine-writer.js'
import { isReadFailure, readFailure } from './engine/read-failure.js'
import { firstRows } from './engine/read-rows.js'
import type { EngineBatch, StateEngine } from './engine/state-engine.js'

export interface DueExpiries {
  /** Keys whose newest value is flushed and has expired. */
  readonly keys: readonly Key[]
  /** The cursor for the next call, or undefined at the end. */
  readonly next: Key | undefined
}

/** Each row costs a point read, all in one turn of the event loop. */
const ROWS_AT_ONCE = 256

/**
 * Indexes the engine's expiring values by expiry. Every such value has an index row. A row may
 * outlive its value, and is then deleted when it comes due.
 */
export class ExpiryIndex {
  readonly #engine: StateEngine
  #earliest: Version = Number.POSITIVE_INFINITY

  static async open(engine: StateEngine): Promise<ExpiryIndex> {
    const index = new ExpiryIndex(engine)
    for (const [row] of await firstRows(engine, EXPIRIES, 1)) index.#note(readExpiryKey(row).expiresAt)
    return index
  }

  private constructor(engine: StateEngine) {
    this.#engine = engine
  }

  /** A lower bound on the expiries in the engine, or Infinity. */
  get earliest(): Version {
    return this.#earliest
  }

  /** Call with the batch that writes the value. */
  put(batch: EngineBatch, key: Key, expiresAt: Version): void {
    batch.put(expiryKey(expiresAt, key), NO_BYTES)
    this.#note(expiresAt)
  }

  /**
   * Returns a page of keys that have expired at `at`, and deletes stale index rows. Must run as a
   * writer task, so that no value changes between the check and the deletion.
   */
  async due(
    writer: EngineWriter,
    at: Version,
    from: Key | undefined,
    newestOf: (key: Key) => VersionedValue | undefined,
  ): Promise<DueExpiries> {
    if (from === undefined) this.#earliest = Number.POSITIVE_INFINITY
    const rows = await firstRows(this.#engine, { start: from ?? EXPIRIES.start, end: EXPIRIES.end }, ROWS_AT_ONCE)
    const keys: Key[] = []
    const stale: Key[] = []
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
        } else stale.push(row)
      } catch (error) {
        // Keep the row until the damaged value is overwritten.
        if (!isReadFailure(readFailure(error))) throw error
      }
    }
    if (stale.length > 0) {
      const batch = this.#engine.batch()
      for (const row of stale) batch.delete(row)
      await writer.write(batch)
    }
    return { keys, next: isEnd ? undefined : keyAfter(rows.at(-1)![0]) }
  }

  #note(expiresAt: Version): void {
    if (expiresAt < this.#earliest) this.#earliest = expiresAt
  }
}
