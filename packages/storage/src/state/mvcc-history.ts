import { Buffer } from 'node:buffer'
import { asBuffer, CordilleraError, hasCode, type Key, keyAfter, type Version } from '@cordillera/base'
import {
  decodeStoredValue,
  isExpired,
  SafePoint,
  type Span,
  STORED_VALUE_HEADER_BYTES_MAX,
  type VersionedValue,
  writeStoredValue,
} from '@cordillera/ranges'
import { HISTORY, historyKey, historySpan, isHistory, keyOfHistory } from './engine/engine-keys.js'
import type { EngineWriteQueue } from './engine/engine-write-queue.js'
import { isReadFailure, readFailure } from './engine/read-failure.js'
import { chunksOf, firstRows, firstRowsIn } from './engine/read-rows.js'
import type { EngineBatch, EngineRow, EngineSnapshot, StateEngine } from './engine/state-engine.js'
import type { ReplicaCatalog } from './replica-catalog.js'

const SUPERSEDED_BYTES = 7
/** The *weight* of a record is its size plus this. It measures the work of reading it. */
const RECORD_WEIGHT = 400
/** A flush sweeps this weight, or twice what the previous one added, so that it keeps up. */
const SWEEP_WEIGHT_MIN = 8 << 20
/** How much faster the history is swept than it grows. Above 1, so that a backlog shrinks too. */
const SWEEP_SPEED_RATIO = 2
/** A sweep checks its weight between chunks. This many small records are far below its minimum. */
const CHUNK_RECORDS = 500

export interface HistoryRecord extends VersionedValue {
  readonly key: Key
  /** The version of the write or deletion that replaced this value. */
  readonly supersededAt: Version
}

/** The progress of garbage collection through the history column. */
interface Sweep {
  start: Key
  readonly end: Key
  /** Whether any record may remain before `start`. */
  hasKept: boolean
}

/**
 * The older MVCC versions, which snapshots may still read. Each is stored as
 * `7 bytes supersededAt, stored value`.
 *
 * A record is visible in `[version, supersededAt)`. Deletions therefore need no record, and one
 * seek finds the visible version. A record is garbage once the safe point reaches `supersededAt`.
 *
 * TiKV and CockroachDB keep all versions of a key side by side. Here the newest is in another
 * column, so reads of the latest values never step over old ones (decision 0005).
 */
export class MvccHistory {
  readonly #engine: StateEngine
  readonly #catalog: ReplicaCatalog
  #sweep: Sweep = { hasKept: false, ...HISTORY }
  /** The safe point at the end of the last sweep. The next sweep waits until it has moved. */
  #sweptAt = SafePoint.ZERO
  #mayHaveRecords: boolean
  #addedWeight = 0

  static async open(engine: StateEngine, catalog: ReplicaCatalog): Promise<MvccHistory> {
    return new MvccHistory(engine, catalog, (await firstRows(engine, HISTORY, 1)).length > 0)
  }

  private constructor(engine: StateEngine, catalog: ReplicaCatalog, hasRecords: boolean) {
    this.#catalog = catalog
    this.#engine = engine
    this.#mayHaveRecords = hasRecords
  }

  get mayHaveRecords(): boolean {
    return this.#mayHaveRecords
  }

  /** True if {@link collect} has stopped before the end of the column. */
  get isSweeping(): boolean {
    return this.#sweep.start !== HISTORY.start
  }

  /** If this is false, a read at `at` can skip the history column. */
  mayHaveRecordsAt(at: Version): boolean {
    return this.#mayHaveRecords && at < this.#catalog.historyEnd
  }

  /** No record of the span is visible at this version or later. 0 if the span has no record. */
  async endIn(span: Span): Promise<Version> {
    if (!this.mayHaveRecordsAt(this.#catalog.safePoint.lowestIn(span))) return 0
    return (await firstRows(this.#engine, historySpan(span), 1)).length > 0 ? this.#catalog.historyEnd : 0
  }

  /** Call before the catalog's write that exposes new records, none of them visible at `end`. */
  onPut(end: Version, count = 0, bytes = 0): void {
    this.#catalog.historyEnd = Math.max(this.#catalog.historyEnd, end)
    this.#addedWeight += count * RECORD_WEIGHT + bytes
    this.#mayHaveRecords = true
    // A running sweep may already have passed their keys.
    if (this.isSweeping) this.#sweep.hasKept = true
  }

  /**
   * Marks a value that was unreadable when it was replaced, so that reads fail instead of finding
   * nothing. Its version is unknown, but higher than that of the key's other records.
   * Throws `UNAVAILABLE` if it can be repeated later.
   */
  async putLost(batch: EngineBatch, key: Key, supersededAt: Version, safePoint: Version): Promise<void> {
    let from = Math.max(1, safePoint)
    try {
      const [newest] = await firstRows(this.#engine, historySpan({ start: key, end: keyAfter(key) }), 1)
      if (newest !== undefined) from = Math.max(from, readSupersededAt(newest[1]))
    } catch (error) {
      // A damaged record fails its readers anyway.
      const failure = readFailure(error)
      if (!hasCode(failure, 'STATE_DAMAGED')) throw failure
    }
    const bytes = Buffer.allocUnsafe(SUPERSEDED_BYTES)
    writeSupersededAt(bytes, supersededAt)
    batch.put(historyKey(key, Math.min(from, supersededAt - 1)), bytes)
  }

  /** Deletes a bounded amount of garbage. A flush calls it before it writes any new record. */
  async collect(writer: EngineWriteQueue, isSmall = false): Promise<void> {
    const { safePoint } = this.#catalog
    const garbage: Key[] = []
    const weight = Math.max(SWEEP_WEIGHT_MIN, isSmall ? 0 : SWEEP_SPEED_RATIO * this.#addedWeight)
    this.#addedWeight = Math.max(0, this.#addedWeight - weight / SWEEP_SPEED_RATIO)
    if (!this.#mayHaveRecords || safePoint === this.#sweptAt) return
    try {
      if (await this.#advance(this.#sweep, garbage, safePoint, weight)) return
      if (!this.#sweep.hasKept) this.#mayHaveRecords = false
      this.#sweep = { hasKept: false, ...HISTORY }
    } catch (error) {
      // An unreadable record must not fail the flush. Retry when the safe point has moved.
      if (!isReadFailure(readFailure(error))) throw error
      // The sweep may have passed a damaged block, whose records return once it is corrected.
      this.#sweep.hasKept = true
    } finally {
      await this.#delete(garbage, writer)
    }
    this.#sweptAt = safePoint
  }

  /** Deletes all garbage in the span, and lets other writer tasks run between batches. */
  async collectAll(span: Span, writer: EngineWriteQueue): Promise<void> {
    if (!this.#mayHaveRecords) return
    const sweep = { hasKept: false, ...historySpan(span) }
    const collectBatch = async (): Promise<boolean> => {
      const garbage: Key[] = []
      const hasMore = await this.#advance(sweep, garbage, this.#catalog.safePoint, SWEEP_WEIGHT_MIN)
      await this.#delete(garbage, writer)
      return hasMore
    }
    while (await writer.enqueue(collectBatch));
  }

  async #delete(garbage: readonly Key[], writer: EngineWriteQueue): Promise<void> {
    if (garbage.length === 0) return
    const batch = this.#engine.batch()
    for (const key of garbage) batch.delete(key)
    // The safe point must become durable together with the deletions.
    await this.#catalog.write(batch, [], writer)
  }

  /** Adds to `garbage`. Returns false once the sweep has reached its end. */
  async #advance(sweep: Sweep, garbage: Key[], safePoint: SafePoint, weightMax: number): Promise<boolean> {
    let weight = 0
    for await (const rows of chunksOf(this.#engine, sweep, CHUNK_RECORDS)) {
      for (const [key, bytes] of rows) {
        const oldest = safePoint.bounds.length === 0 ? safePoint.highest : safePoint.at(keyOfHistory(key))
        if (readSupersededAt(bytes) <= oldest) garbage.push(key)
        else sweep.hasKept = true
      }
      weight += weightOf(rows)
      sweep.start = keyAfter(rows.at(-1)![0])
      if (weight >= weightMax) return true
      if (sweep !== this.#sweep || safePoint.bounds.length === 0) continue
      // A held span may have gigabytes of records, and no new garbage until its safe point moves.
      const last = keyOfHistory(rows.at(-1)![0])
      if (safePoint.at(last) !== this.#sweptAt.at(last)) continue
      const end = safePoint.endOfStep(last)
      sweep.hasKept = true
      if (end === undefined) return false
      sweep.start = historySpan({ start: end, end: null }).start
      return this.#advance(sweep, garbage, safePoint, weightMax - weight)
    }
    return false
  }
}

export function weightOf(rows: readonly EngineRow[]): number {
  return rows.reduce((weight, [, bytes]) => weight + RECORD_WEIGHT + bytes.length, 0)
}

/** The record of the key that is visible at `at`. It takes one seek. */
export async function findHistory(snapshot: EngineSnapshot, key: Key, at: Version): Promise<HistoryRecord | undefined> {
  const { end } = historySpan({ start: key, end: keyAfter(key) })
  const [row] = await firstRowsIn(snapshot, { start: historyKey(key, at), end }, 1)
  return row && decodeHistoryAt(...row, at)
}

/** Returns the record's size, for {@link MvccHistory.onPut}. */
export function putHistory(batch: EngineBatch, record: HistoryRecord): number {
  const { key, version, value, supersededAt, expiresAt } = record
  const bytes = Buffer.allocUnsafe(SUPERSEDED_BYTES + STORED_VALUE_HEADER_BYTES_MAX + value.length)
  writeSupersededAt(bytes, supersededAt)
  const length = writeStoredValue(bytes.subarray(SUPERSEDED_BYTES), version, value, expiresAt)
  batch.put(historyKey(key, version), bytes.subarray(0, SUPERSEDED_BYTES + length))
  return SUPERSEDED_BYTES + length
}

/** Throws `CORRUPT`, also for marks from {@link MvccHistory.putLost}. */
export function decodeHistory(engineKey: Key, bytes: Uint8Array): HistoryRecord {
  if (bytes.length < SUPERSEDED_BYTES) {
    throw new CordilleraError('CORRUPT', { detail: 'a history record is truncated' })
  }
  const stored = decodeStoredValue(asBuffer(bytes).subarray(SUPERSEDED_BYTES))
  return { key: keyOfHistory(engineKey), ...stored, supersededAt: readSupersededAt(bytes) }
}

export function isLostHistory(engineKey: Key, bytes: Uint8Array): boolean {
  return isHistory(engineKey) && bytes.length === SUPERSEDED_BYTES
}

/** Decodes the record if it is visible at `at`. Superseded records are skipped cheaply. */
export function decodeHistoryAt(engineKey: Key, bytes: Uint8Array, at: Version): HistoryRecord | undefined {
  if (bytes.length >= SUPERSEDED_BYTES && readSupersededAt(bytes) <= at) return undefined
  const record = decodeHistory(engineKey, bytes)
  return record.version <= at && !isExpired(record, at) ? record : undefined
}

function writeSupersededAt(bytes: Buffer, version: Version): void {
  bytes.writeUIntLE(version % 2 ** 32, 0, 4)
  bytes.writeUIntLE(Math.floor(version / 2 ** 32), 4, 3)
}

export function readSupersededAt(bytes: Uint8Array): Version {
  const buffer = asBuffer(bytes)
  return buffer.readUIntLE(4, 3) * 2 ** 32 + buffer.readUInt32LE(0)
}
