import { isPromise, type Key, keyAfter, type RangeId, type ReplicaId, type Version } from '@cordillera/base'
import {
  decodeIdempotencyRecord,
  encodeIdempotencyRecord,
  type IdempotencyRecord,
  spanContains,
} from '@cordillera/ranges'
import type { ChecksummedEngine } from './engine/checksummed-engine.js'
import { IDEMPOTENCY_RECORDS, idempotencyKey, readIdempotencyKey } from './engine/engine-keys.js'
import type { EngineWriteQueue } from './engine/engine-write-queue.js'
import { readFailure } from './engine/read-failure.js'
import { firstRows } from './engine/read-rows.js'
import type { EngineBatch } from './engine/state-engine.js'
import type { InFlightReadTracker } from './in-flight-read-tracker.js'
import type { LiveReplica, ReplicaCatalog } from './replica-catalog.js'

interface IdempotencyRecordStoreDeps {
  readonly engine: ChecksummedEngine
  readonly catalog: ReplicaCatalog
  readonly writer: EngineWriteQueue
  readonly reads: InFlightReadTracker
}

export interface CollectedPage {
  /** One key for each range that must flush a newer entry before its old records can be deleted. */
  readonly waiting: readonly Key[]
  /** The cursor for the next call, or undefined at the end. */
  readonly next: Key | undefined
}

type Found = IdempotencyRecord | undefined

/** The idempotency records as the host sees them. It adds them with `StateStore.apply`. */
export interface StoredOutcomes {
  /** The caller must check whether the record has expired. */
  find(key: Key, id: string): Found | Promise<Found>
  /** Like {@link find}, but only for flushed records, and it blocks while it waits for the disk. */
  get(key: Key, id: string): Found
  /** A lower bound on the creation times of the records in the engine, or Infinity. */
  readonly earliest: Version
  /** Deletes a page of expired records. */
  collect(tenMinutesAgo: Version, from?: Key): Promise<CollectedPage>
}

/**
 * Outcomes of requests with an idempotency key. Only unflushed records are kept in memory.
 *
 * Log entries decide when records expire, so each replica can delete them at its own pace. It may
 * delete a record once it has flushed the entry that expired it. Replay never needs it after that.
 */
export class IdempotencyRecordStore implements StoredOutcomes {
  readonly #deps: IdempotencyRecordStoreDeps
  #active = new UnflushedIdempotencyRecords()
  #immutable: UnflushedIdempotencyRecords | undefined
  #earliest: Version = Number.POSITIVE_INFINITY

  static async open(deps: IdempotencyRecordStoreDeps): Promise<IdempotencyRecordStore> {
    const records = new IdempotencyRecordStore(deps)
    if ((await firstRows(deps.engine, IDEMPOTENCY_RECORDS, 1)).length > 0) records.onPut(0)
    return records
  }

  private constructor(deps: IdempotencyRecordStoreDeps) {
    this.#deps = deps
  }

  /** Estimated memory of the unflushed records. */
  get bytes(): number {
    return this.#active.bytes + (this.#immutable?.bytes ?? 0)
  }

  get earliest(): Version {
    return this.#earliest
  }

  find(key: Key, id: string): Found | Promise<Found> {
    this.#deps.writer.assertServing()
    const applied = this.#active.find(key, id) ?? this.#immutable?.find(key, id)
    if (applied !== undefined) return applied
    try {
      const row = this.#deps.engine.read(idempotencyKey(key, id))
      if (isPromise(row)) return this.#deps.reads.trackSlow(decodeWhenRead(key, id, row))
      return row === undefined ? undefined : decodeIdempotencyRecord(key, id, row)
    } catch (error) {
      throw readFailure(error)
    }
  }

  get(key: Key, id: string): Found {
    try {
      const row = this.#deps.engine.get(idempotencyKey(key, id))
      return row === undefined ? undefined : decodeIdempotencyRecord(key, id, row)
    } catch (error) {
      throw readFailure(error)
    }
  }

  add(rangeId: RangeId, records: readonly IdempotencyRecord[]): void {
    for (const record of records) this.#active.add(rangeId, record)
  }

  /** Sets the current records aside for a flush. */
  freeze(): void {
    this.#immutable = this.#active
    this.#active = new UnflushedIdempotencyRecords()
  }

  /** Adds the frozen records of `ranges` (default: all) to the batch, in paced slices. */
  async putRecords(batch: EngineBatch, endSlice: () => Promise<void>, ranges?: readonly RangeId[]): Promise<void> {
    let written = 0
    let slice = RECORDS_AT_ONCE
    for (const record of this.#immutable?.of(ranges) ?? []) {
      batch.put(idempotencyKey(record.key, record.id), encodeIdempotencyRecord(record))
      this.onPut(record.madeAt)
      if (++written < slice) continue
      const { count } = this.#active
      await endSlice()
      written = 0
      slice = Math.max(RECORDS_AT_ONCE, 2 * (this.#active.count - count))
    }
  }

  onFlushed(): void {
    this.#immutable = undefined
  }

  /** Notes that the engine has a record from this time or later. */
  onPut(madeAt: Version): void {
    if (madeAt < this.#earliest) this.#earliest = madeAt
  }

  collect(tenMinutesAgo: Version, from?: Key): Promise<CollectedPage> {
    return this.#deps.writer.enqueue(() => this.#collect(tenMinutesAgo, from))
  }

  async #collect(tenMinutesAgo: Version, from: Key | undefined): Promise<CollectedPage> {
    const { engine, catalog, writer } = this.#deps
    const replicas = [...catalog.live.values()]
    if (from === undefined) this.#earliest = Number.POSITIVE_INFINITY
    const { start, end } = IDEMPOTENCY_RECORDS
    const rows = await firstRows(engine, { start: from ?? start, end }, ROWS_AT_ONCE)
    const waiting = new Map<ReplicaId, Key>()
    const batch = engine.batch()
    let removed = 0
    let replica: LiveReplica | undefined
    for (const [engineKey, row] of rows) {
      const { key, id } = readIdempotencyKey(engineKey)
      const { madeAt } = decodeIdempotencyRecord(key, id, row)
      if (madeAt <= tenMinutesAgo) {
        if (replica === undefined || !spanContains(replica.descriptor, key))
          replica = replicas.find(({ descriptor }) => spanContains(descriptor, key))
        if (replica !== undefined && madeAt <= replica.flushedTenMinutesAgo) {
          batch.delete(engineKey)
          removed++
          continue
        }
        if (replica !== undefined) waiting.set(replica.replicaId, key)
      }
      this.onPut(madeAt)
    }
    if (removed > 0) await writer.write(batch)
    const next = rows.length < ROWS_AT_ONCE ? undefined : keyAfter(rows.at(-1)![0])
    return { waiting: [...waiting.values()], next }
  }
}

async function decodeWhenRead(key: Key, id: string, read: Promise<Uint8Array | undefined>) {
  const row = await read
  return row && decodeIdempotencyRecord(key, id, row)
}

/** The least that a flush writes in one slice. It matches the flusher's slices of entries. */
const RECORDS_AT_ONCE = 256
/**
 * A page of the sweep is decoded in one turn, but each page with expired rows also costs a write.
 */
const ROWS_AT_ONCE = 2_000
/** Memory that a record takes, without its key. */
const RECORD_BYTES = 256

/** The records applied between two flushes. */
class UnflushedIdempotencyRecords {
  bytes = 0
  readonly #all = new Map<string, IdempotencyRecord>()
  readonly #byRange = new Map<RangeId, IdempotencyRecord[]>()

  get count(): number {
    return this.#all.size
  }

  find(key: Key, id: string): IdempotencyRecord | undefined {
    return this.#all.size === 0 ? undefined : this.#all.get(id + key)
  }

  add(rangeId: RangeId, record: IdempotencyRecord): void {
    this.#all.set(record.id + record.key, record)
    const ofRange = this.#byRange.get(rangeId)
    if (ofRange === undefined) this.#byRange.set(rangeId, [record])
    else ofRange.push(record)
    this.bytes += RECORD_BYTES + record.key.length
  }

  /** Skips replaced records. After a merge, they may come later than their replacements. */
  *of(ranges: readonly RangeId[] | undefined): Iterable<IdempotencyRecord> {
    for (const rangeId of ranges ?? this.#byRange.keys()) {
      for (const record of this.#byRange.get(rangeId) ?? []) {
        if (this.find(record.key, record.id) === record) yield record
      }
    }
  }
}
