import { isPromise, type Key, keyAfter, NO_BYTES, type Version } from '@cordillera/base'
import { expiryOfStored, isExpired, type VersionedValue } from '@cordillera/ranges'
import type { ChecksummedEngine } from './engine/checksummed-engine.js'
import { dataKey, EXPIRIES, type ExpiryRow, expiryKey, readExpiryKey } from './engine/engine-keys.js'
import type { EngineWriteQueue } from './engine/engine-write-queue.js'
import { isReadFailure, readFailure } from './engine/read-failure.js'
import { firstRows } from './engine/read-rows.js'
import { type EngineBatch, SLOW_READS_AT_ONCE } from './engine/state-engine.js'

export interface DueExpiries {
  /** Keys whose newest value is flushed and has expired. */
  readonly keys: readonly Key[]
  /** The cursor for the next call, or undefined at the end. */
  readonly next: Key | undefined
}

/** Each row costs a point read, possibly all in one turn. So large values end a page early. */
const PAGE_BYTES_MAX = 16 << 20
/**
 * On request, the index is compacted if its deleted rows make up this fraction. With less, the
 * whole index would be rewritten for little gain.
 */
const DEAD_FRACTION_MIN = 1 / 8

/**
 * Indexes the engine's expiring values by expiry. Every such value has an index row. A flush deletes
 * the row if the value is deleted or gets another expiry. Other stale rows go when they come due.
 */
export class ExpiryIndex {
  readonly #engine: ChecksummedEngine
  #earliest: Version = Number.POSITIVE_INFINITY
  /** Becomes `#earliest` when the current walk through the due rows ends. */
  #nextEarliest: Version = Number.POSITIVE_INFINITY
  #deadBytes = 0

  static async open(engine: ChecksummedEngine): Promise<ExpiryIndex> {
    const index = new ExpiryIndex(engine)
    for (const [row] of await firstRows(engine, EXPIRIES, 1)) index.#note(readExpiryKey(row).expiresAt)
    return index
  }

  private constructor(engine: ChecksummedEngine) {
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

  delete(batch: EngineBatch, key: Key, expiresAt: Version): void {
    const row = expiryKey(expiresAt, key)
    batch.delete(row)
    this.#deadBytes += row.length
  }

  /** The index is not in key order, so it can only be compacted as a whole. */
  async compact(): Promise<void> {
    if (this.#deadBytes <= DEAD_FRACTION_MIN * (await this.#engine.approximateBytes(EXPIRIES))) return
    this.#deadBytes = 0
    await this.#engine.compact(EXPIRIES)
  }

  /**
   * Returns the keys that have expired at `at` among the next `count` rows, and deletes stale rows.
   * It reads outside the writer, or a busy store would get only one page per flush.
   */
  async due(
    writer: EngineWriteQueue,
    at: Version,
    from: Key | undefined,
    count: number,
    newestOf: (key: Key) => VersionedValue | undefined | Promise<VersionedValue | undefined>,
  ): Promise<DueExpiries> {
    // Between writer tasks, the engine has every row that was noted so far.
    if (from === undefined) await writer.enqueue(async () => (this.#nextEarliest = Number.POSITIVE_INFINITY))
    const rows = await firstRows(this.#engine, { start: from ?? EXPIRIES.start, end: EXPIRIES.end }, count)
    const due = rows.map(([row]) => readExpiryKey(row)).filter(({ expiresAt }) => expiresAt <= at)
    if (due.length < rows.length) this.#note(readExpiryKey(rows[due.length]![0]).expiresAt)
    const keys: Key[] = []
    const stale: ExpiryRow[] = []
    const checked = await this.#check(due, async (row, isStale) => {
      if (isStale) return stale.push(row)
      this.#note(row.expiresAt)
      const found = newestOf(row.key)
      return isExpired((isPromise(found) ? await found : found) ?? {}, at) && keys.push(row.key)
    })
    if (stale.length > 0) await writer.enqueue(() => this.#deleteStale(writer, stale))
    if (checked === count || checked < due.length) return { keys, next: keyAfter(rows[checked - 1]![0]) }
    this.#earliest = this.#nextEarliest
    return { keys, next: undefined }
  }

  /** Checks again, because a flush may since have written a value with the same key and expiry. */
  async #deleteStale(writer: EngineWriteQueue, rows: readonly ExpiryRow[]): Promise<void> {
    const batch = this.#engine.batch()
    const deleteIfStale = (row: ExpiryRow, isStale: boolean) => isStale && this.delete(batch, row.key, row.expiresAt)
    for (let done = 0; done < rows.length;) done += await this.#check(rows.slice(done), deleteIfStale)
    await writer.write(batch)
  }

  /** Compares the first rows with their stored values. Returns how many. */
  async #check(rows: readonly ExpiryRow[], onChecked: (row: ExpiryRow, isStale: boolean) => unknown): Promise<number> {
    let bytes = 0
    const check = async (row: ExpiryRow): Promise<void> => {
      try {
        // Awaiting a plain value would keep the values of all checks in memory at once.
        const read = this.#engine.read(dataKey(row.key))
        const stored = isPromise(read) ? await read : read
        bytes += stored?.length ?? 0
        await onChecked(row, stored === undefined || expiryOfStored(stored) !== row.expiresAt)
      } catch (error) {
        // Keep the row until the damaged value is overwritten.
        if (!isReadFailure(readFailure(error))) throw error
      }
    }
    let done = 0
    for (; done < rows.length && bytes < PAGE_BYTES_MAX; done += SLOW_READS_AT_ONCE)
      await Promise.all(rows.slice(done, done + SLOW_READS_AT_ONCE).map(check))
    return Math.min(done, rows.length)
  }

  #note(expiresAt: Version): void {
    this.#earliest = Math.min(this.#earliest, expiresAt)
    this.#nextEarliest = Math.min(this.#nextEarliest, expiresAt)
  }
}
