import type { Key, ReplicaId, Version } from '@cordillera/base'
import type { Span } from '@cordillera/ranges'
import type { BoundedSpan } from './state-engine.js'

/**
 * The layout of the engine's keys. Each starts with a column tag. Numbers are 14 hex digits.
 *
 * | key | value |
 * | --- | --- |
 * | `d` + key | the key's newest value |
 * | `h` + escaped key + inverted version | an older value; see `MvccHistory` |
 * | `i` + escaped key + 16-byte id | the outcome of a request with an idempotency key |
 * | `l` | a copy of the engine's list of lost keys |
 * | `m` + replica id | the replica's metadata |
 * | `r` + replica id | the replica's record or tombstone |
 * | `s` | the store record |
 * | `t` + batch number | marker of a written batch; see `ChecksummedEngine` |
 * | `u` | where the engine has dead rows; see `CompactionPlanner` |
 * | `w` | the manifest of the change log |
 * | `w` + run id + row number | recorded changes; see `SortedChangeRun` |
 * | `x` + expiry + key | empty; see `ExpiryIndex` |
 *
 * No column sorts before the data. Every batch has small rows, and with some on each side, each new
 * LevelDB table would overlap all others (decision 0012).
 *
 * Data keys contain no replica id, so a split moves nothing. Escaping turns `\x00` into `\x00\xff`
 * and appends `\x00\x01`. This preserves order, and no escaped key is a prefix of another.
 */
export const DATA_TAG = 'd'
const HISTORY_TAG = 'h'
const IDEMPOTENCY_TAG = 'i'
const METADATA_TAG = 'm'
const REPLICA_TAG = 'r'
const BATCH_TAG = 't'
const CHANGE_TAG = 'w'
const EXPIRY_TAG = 'x'
const ID_DIGITS = 14
const IDEMPOTENCY_ID_BYTES = 16
const KEY_END = '\x00\x01'

/** The columns that hold a range's rows. Snapshots identify them by their index here. */
export const RANGE_COLUMNS = [
  { tag: DATA_TAG, spanOf: dataSpan, keyOf: keyOfData },
  { tag: HISTORY_TAG, spanOf: historySpan, keyOf: keyOfHistory },
  { tag: IDEMPOTENCY_TAG, spanOf: idempotencySpan, keyOf: (engineKey: Key) => readIdempotencyKey(engineKey).key },
] as const

/** The engine's spans that hold the rows of a range with this span. */
export function rangeSpans(span: Span): BoundedSpan[] {
  return RANGE_COLUMNS.map(({ spanOf }) => spanOf(span))
}

export const LOST_KEYS_KEY: Key = 'l'
export const STORE_RECORD_KEY: Key = 's'
export const GARBAGE_KEY: Key = 'u'

export const REPLICA_RECORDS: Span = { start: REPLICA_TAG, end: 's' }
export const HISTORY = { start: HISTORY_TAG, end: 'i' }

export const BATCHES = { start: BATCH_TAG, end: 'u' }

export function batchKey(number: number): Key {
  return BATCH_TAG + hex(number)
}

export function numberOfBatch(engineKey: Key): number {
  return Number.parseInt(engineKey.slice(1), 16)
}

export function dataKey(key: Key): Key {
  return DATA_TAG + key
}

export function isData(engineKey: Key): boolean {
  return engineKey.startsWith(DATA_TAG)
}

export function keyOfData(engineKey: Key): Key {
  return engineKey.slice(1)
}

export function dataSpan(span: Span): BoundedSpan {
  return { start: DATA_TAG + span.start, end: span.end === null ? 'e' : DATA_TAG + span.end }
}

export function historyKey(key: Key, version: Version): Key {
  return `${HISTORY_TAG}${escapeKey(key)}${hex(Number.MAX_SAFE_INTEGER - version)}`
}

export function keyOfHistory(engineKey: Key): Key {
  return unescapeKey(engineKey.slice(1, -ID_DIGITS - KEY_END.length))
}

export function historySpan({ start, end }: Span): BoundedSpan {
  return { start: HISTORY_TAG + escapeBound(start), end: end === null ? HISTORY.end : HISTORY_TAG + escapeBound(end) }
}

export function isHistory(engineKey: Key): boolean {
  return engineKey.startsWith(HISTORY_TAG)
}

export const IDEMPOTENCY_RECORDS = { start: IDEMPOTENCY_TAG, end: 'j' }

export function idempotencyKey(key: Key, id: string): Key {
  return IDEMPOTENCY_TAG + escapeKey(key) + id
}

export function readIdempotencyKey(engineKey: Key): { readonly key: Key; readonly id: string } {
  const keyEnd = -IDEMPOTENCY_ID_BYTES - KEY_END.length
  return { key: unescapeKey(engineKey.slice(1, keyEnd)), id: engineKey.slice(-IDEMPOTENCY_ID_BYTES) }
}

function idempotencySpan({ start, end }: Span): BoundedSpan {
  const { end: last } = IDEMPOTENCY_RECORDS
  return { start: IDEMPOTENCY_TAG + escapeBound(start), end: end === null ? last : IDEMPOTENCY_TAG + escapeBound(end) }
}

export function isIdempotencyKey(engineKey: Key): boolean {
  return engineKey.startsWith(IDEMPOTENCY_TAG)
}

export const CHANGES = { start: CHANGE_TAG, end: 'x' }
export const CHANGE_MANIFEST_KEY: Key = CHANGE_TAG

export function changeRunKey(runId: number, row: number): Key {
  return CHANGE_TAG + hex(runId) + hex(row)
}

export const EXPIRIES = { start: EXPIRY_TAG, end: 'y' }

/** The columns that can grow large. */
export const COLUMNS = {
  data: dataSpan({ start: '', end: null }),
  history: HISTORY,
  changes: CHANGES,
  expiries: EXPIRIES,
  idempotency: IDEMPOTENCY_RECORDS,
}

export function expiryKey(expiresAt: Version, key: Key): Key {
  return EXPIRY_TAG + hex(expiresAt) + key
}

/** A row of the expiry index. Both fields are stored in its engine key. */
export interface ExpiryRow {
  readonly expiresAt: Version
  readonly key: Key
}

export function readExpiryKey(engineKey: Key): ExpiryRow {
  const keyAt = 1 + ID_DIGITS
  return { expiresAt: Number.parseInt(engineKey.slice(1, keyAt), 16), key: engineKey.slice(keyAt) }
}

export function metadataKey(replicaId: ReplicaId): Key {
  return METADATA_TAG + hex(replicaId)
}

export function replicaRecordKey(replicaId: ReplicaId): Key {
  return REPLICA_TAG + hex(replicaId)
}

/** A bound needs no terminator, because `KEY_END` sorts below every continuation. */
function escapeBound(bound: Key): Key {
  return bound.replaceAll('\x00', '\x00\xff')
}

function escapeKey(key: Key): Key {
  return escapeBound(key) + KEY_END
}

function unescapeKey(escaped: Key): Key {
  return escaped.replaceAll('\x00\xff', '\x00')
}

function hex(id: number): string {
  return id.toString(16).padStart(ID_DIGITS, '0')
}
