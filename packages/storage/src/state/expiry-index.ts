import { type Key, keyAfter, NO_BYTES, type Version } from '@cordillera/base'
import { expiryOfStored, isExpired, type VersionedValue } from '@cordillera/ranges'
import type { CheckedEngine } from './engine/checked-engine.js'
import { dataKey, EXPIRIES, expiryKey, readExpiryKey } from './engine/engine-keys.js'
import type { EngineWriter } from './engine/engine-writer.js'
import { isReadFailure, readFailure } from './engine/read-failure.js'
import { firstRows } from './engine/read-rows.js'
import { type EngineBatch, SLOW_READS_AT_ONCE } from './engine/state-engine.js'

export interface DueExpiries {
  /** Keys whose newest value is flushed and has expired. */
  readonly keys: readonly Key[]
  /** The cursor for the next call, or undefined at the end. */
  readonly next: Key | undefined
}

/** Each row costs a point read, possibly all in one turn of the event loop. */
const ROWS_AT_ONCE = 256

/**
 * Indexes the engine's expiring values by expiry. Every such value has an index row. A row may
 * outlive its value, and is then deleted when it comes due.
 */
export class ExpiryIndex {
  readonly #engine: CheckedEngine
  #earliest: Version = Number.POSITIVE_INFINITY

  static async open(engine: CheckedEngine): Promise<ExpiryIndex> {
    const index = new ExpiryIndex(engine)
    for (const [row] of await firstRows(engine, EXPIRIES, 1)) index.#note(readExpiryKey(row).expiresAt)
    return index
  }

  private constructor(engine: CheckedEngine) {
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
    newestOf: (key: Key) => VersionedValue | undefined | Promise<VersionedValue | undefined>,
  ): Promise<DueExpiries> {
    if (from === undefined) this.#earliest = Number.POSITIVE_INFINITY
    const rows = await firstRows(this.#engine, { start: from ?? EXPIRIES.start, end: EXPIRIES.end }, ROWS_AT_ONCE)
    const keys: Key[] = []
    const stale: Key[] = []
    const due = rows.map(([row]) => ({ row, ...readExpiryKey(row) })).filter(({ expiresAt }) => expiresAt <= at)
    if (due.length < rows.length) this.#note(readExpiryKey(rows[due.length]![0]).expiresAt)
    const isEnd = due.length < ROWS_AT_ONCE
    const check = async ({ row, key, expiresAt }: (typeof due)[number]): Promise<void> => {
      try {
        // Awaiting a plain value would keep the values of all checks in memory at once.
        const read = this.#engine.read(dataKey(key))
        const stored = read instanceof Promise ? await read : read
        if (stored !== undefined && expiryOfStored(stored) === expiresAt) {
          this.#note(expiresAt)
          const found = newestOf(key)
          const newest = found instanceof Promise ? await found : found
          if (newest !== undefined && isExpired(newest, at)) keys.push(key)
        } else stale.push(row)
      } catch (error) {
        // Keep the row until the damaged value is overwritten.
        if (!isReadFailure(readFailure(error))) throw error
      }
    }
    while (due.length > 0) await Promise.all(due.splice(0, SLOW_READS_AT_ONCE).map(check))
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
