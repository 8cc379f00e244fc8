import { Buffer } from 'node:buffer'
import { asBuffer, CordilleraError, type Key, type Version } from '@cordillera/base'
import {
  decodeStoredValue,
  isExpired,
  STORED_VALUE_HEADER_BYTES_MAX,
  type VersionedValue,
  writeStoredValue,
} from '@cordillera/ranges'
import { HISTORY, historyKey, historyKeyAt, historySpan, isHistory, keyOfHistory } from './engine-keys.js'
import { isReadFailure, readFailure } from './read-failure.js'
import type { EngineBatch, EngineIterator, EngineSnapshot } from './state-engine.js'

const SUPERSEDED_BYTES = 7

export interface HistoryRecord extends VersionedValue {
  readonly key: Key
  /** The version of the write or deletion that replaced this value. */
  readonly supersededAt: Version
}

export function putHistory(batch: EngineBatch, record: HistoryRecord): void {
  const { key, version, value, supersededAt, expiresAt } = record
  const bytes = Buffer.allocUnsafe(SUPERSEDED_BYTES + STORED_VALUE_HEADER_BYTES_MAX + value.length)
  writeSupersededAt(bytes, supersededAt)
  const length = writeStoredValue(bytes.subarray(SUPERSEDED_BYTES), version, value, expiresAt)
  batch.put(historyKey(key, version), bytes.subarray(0, SUPERSEDED_BYTES + length))
}

/**
 * Marks a value that was unreadable when it was replaced, so that reads fail instead of finding
 * nothing. Its version is unknown, but higher than that of the key's other records.
 */
export async function putLostHistory(
  snapshot: EngineSnapshot,
  batch: EngineBatch,
  key: Key,
  supersededAt: Version,
  safePoint: Version,
): Promise<void> {
  const iterator = snapshot.iterate({ ...historySpan({ start: key, end: `${key}\x00` }), reverse: false })
  let from = Math.max(1, safePoint)
  try {
    const [newest] = await iterator.next(1)
    if (newest !== undefined) from = Math.max(from, readSupersededAt(newest[1]))
  } catch (error) {
    // This record is damaged as well. A read of it fails.
    if (!isReadFailure(readFailure(error))) throw error
  } finally {
    await iterator.close()
  }
  const bytes = Buffer.allocUnsafe(SUPERSEDED_BYTES)
  writeSupersededAt(bytes, supersededAt)
  batch.put(historyKey(key, Math.min(from, supersededAt - 1)), bytes)
}

/** Throws `CORRUPT`, also for marks from {@link putLostHistory}. */
export function decodeHistory(engineKey: Key, bytes: Uint8Array): HistoryRecord {
  if (bytes.length < SUPERSEDED_BYTES) {
    throw new CordilleraError('CORRUPT', { detail: 'malformed record of an older version: it is cut off' })
  }
  const stored = decodeStoredValue(asBuffer(bytes).subarray(SUPERSEDED_BYTES))
  return { key: keyOfHistory(engineKey), ...stored, supersededAt: readSupersededAt(bytes) }
}

export function isLostHistory(engineKey: Key, bytes: Uint8Array): boolean {
  return isHistory(engineKey) && bytes.length === SUPERSEDED_BYTES
}

export function isSeenAt(record: HistoryRecord, at: Version): boolean {
  return record.version <= at && at < record.supersededAt && !isExpired(record, at)
}

/** Decodes the record if it is visible at `at`. Superseded records are skipped cheaply. */
export function decodeHistoryAt(engineKey: Key, bytes: Uint8Array, at: Version): HistoryRecord | undefined {
  if (bytes.length >= SUPERSEDED_BYTES && readSupersededAt(bytes) <= at) return undefined
  const record = decodeHistory(engineKey, bytes)
  return isSeenAt(record, at) ? record : undefined
}

/** The record of the key that a snapshot at `at` sees. */
export async function findHistory(
  snapshot: EngineSnapshot,
  key: Key,
  at: Version,
): Promise<VersionedValue | undefined> {
  const { end } = historySpan({ start: key, end: `${key}\x00` })
  const iterator = snapshot.iterate({ start: historyKeyAt(key, at), end, reverse: false })
  try {
    const [first] = await iterator.next(1)
    return first === undefined ? undefined : decodeHistoryAt(...first, at)
  } finally {
    await iterator.close()
  }
}

/** Records that one pass of collection looks at, and at once. */
const PASS_RECORDS_MAX = 20_000
const CHUNK_RECORDS = 500

/**
 * Collects history in rounds over a span of the column, a bounded part of it in every pass.
 */
export class HistoryCollector {
  readonly #span: { readonly start: Key; readonly end: Key }
  #from: Key
  /** Whether this round over the column has met a record that stays. */
  #hasKept = false

  constructor(span = HISTORY) {
    this.#span = span
    this.#from = span.start
  }

  /** Records were put: a round that has begun may have passed their places already. */
  onPut(): void {
    if (this.#from !== this.#span.start) this.#hasKept = true
  }

  /**
   * Puts deletions of records that no snapshot at or above the safe point sees into the batch. `nothing-left`: a whole
   * round has met none that stays.
   */
  async collect(
    snapshot: EngineSnapshot,
    batch: EngineBatch,
    safePoint: Version,
  ): Promise<'to-be-continued' | 'some-left' | 'nothing-left'> {
    const iterator = snapshot.iterate({ ...this.#span, start: this.#from, reverse: false })
    try {
      for (let seen = 0; seen < PASS_RECORDS_MAX; ) {
        const chunk = await iterator.next(CHUNK_RECORDS)
        if (chunk.length === 0) return this.#onRoundEnd()
        seen += chunk.length
        for (const [key, bytes] of chunk) {
          if (readSupersededAt(bytes) <= safePoint) batch.delete(key)
          else this.#hasKept = true
        }
        this.#from = `${chunk[chunk.length - 1]![0]}\x00`
      }
      return 'to-be-continued'
    } finally {
      await iterator.close()
    }
  }

  #onRoundEnd(): 'some-left' | 'nothing-left' {
    const end = this.#hasKept ? 'some-left' : 'nothing-left'
    this.#from = this.#span.start
    this.#hasKept = false
    return end
  }
}

/** Whether the engine holds any history. */
export async function hasHistory(snapshot: EngineSnapshot): Promise<boolean> {
  const iterator: EngineIterator = snapshot.iterate({ ...HISTORY, reverse: false })
  try {
    return (await iterator.next(1)).length > 0
  } finally {
    await iterator.close()
  }
}

function writeSupersededAt(bytes: Buffer, version: Version): void {
  bytes.writeUIntLE(version % 2 ** 32, 0, 4)
  bytes.writeUIntLE(Math.floor(version / 2 ** 32), 4, 3)
}

function readSupersededAt(bytes: Uint8Array): Version {
  const buffer = asBuffer(bytes)
  return buffer.readUIntLE(4, 3) * 2 ** 32 + buffer.readUInt32LE(0)
}
