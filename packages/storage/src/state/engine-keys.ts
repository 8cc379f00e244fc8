import type { Key, ReplicaId, Version } from '@cordillera/base'
import type { Span } from '@cordillera/ranges'

/**
 * How one engine's key space is shared out: a tag of one char in front of everything.
 *
 * | key | value |
 * | --- | --- |
 * | `b` + number, 14 hex digits | a batch that was written; see `checked-engine.ts` |
 * | `d` + key | a stored value of `ranges`: the newest of each key of all replicas, in the global order of keys |
 * | `h` + escaped key + inverted version, 14 hex digits | an older version: see `history.ts` |
 * | `i` + escaped key + id, 16 bytes | what a request with an idempotency key came to |
 * | `m` + replica id, 14 hex digits | what the replica's range remembers of operations |
 * | `p` + replica id, 14 hex digits + number, 14 hex digits | a chunk of a snapshot that has arrived and is not installed |
 * | `r` + replica id, 14 hex digits | the replica's record: applied index and term, descriptor; or its tombstone |
 * | `s` | the store's record: how many replica records there are, a digest of them, the safe point |
 * | `x` + end, 14 hex digits + key | nothing: the key's value expires then, or did. See `expiry-index.ts` |
 *
 * Every value is followed by a checksum, which `CheckedEngine` adds and removes.
 *
 * Data of a range is one contiguous span whatever replica it belongs to, so that a split moves nothing. So is history:
 * escaping (`\x00` as `\x00\xff`, and `\x00\x01` behind the key) keeps the order, and no escaped key begins another. Newer
 * versions of a key come first.
 */
const BATCH_TAG = 'b'
const DATA_TAG = 'd'
const HISTORY_TAG = 'h'
const IDEMPOTENCY_TAG = 'i'
const DEDUP_TAG = 'm'
const STAGED_TAG = 'p'
const REPLICA_TAG = 'r'
const EXPIRY_TAG = 'x'
const ID_DIGITS = 14
const IDEMPOTENCY_ID_BYTES = 16
const KEY_END = '\x00\x01'

export const STORE_RECORD_KEY: Key = 's'

/** Every replica's record. */
export const REPLICA_RECORDS: Span = { start: REPLICA_TAG, end: 's' }
/** All older versions. */
export const HISTORY = { start: HISTORY_TAG, end: 'i' }

/** The rows of all batches. */
export const BATCHES = { start: BATCH_TAG, end: 'c' }

export function batchKey(number: number): Key {
  return BATCH_TAG + hex(number)
}

/** The number that {@link batchKey} was called with. */
export function numberOfBatch(engineKey: Key): number {
  return Number.parseInt(engineKey.slice(1), 16)
}

export function dataKey(key: Key): Key {
  return DATA_TAG + key
}

export function isData(engineKey: Key): boolean {
  return engineKey.startsWith(DATA_TAG)
}

/** The key that {@link dataKey} was given. */
export function keyOfData(engineKey: Key): Key {
  return engineKey.slice(1)
}

export function dataSpan(span: Span): { start: Key; end: Key } {
  return { start: DATA_TAG + span.start, end: span.end === null ? 'e' : DATA_TAG + span.end }
}

export function historyKey(key: Key, version: Version): Key {
  return `${HISTORY_TAG}${escapeKey(key)}${hex(Number.MAX_SAFE_INTEGER - version)}`
}

/** Where the versions of the key begin that are not above `at`. */
export function historyKeyAt(key: Key, at: Version): Key {
  return historyKey(key, at)
}

/** The key that {@link historyKey} was given. */
export function keyOfHistory(engineKey: Key): Key {
  return unescapeKey(engineKey.slice(1, -ID_DIGITS - KEY_END.length))
}

export function historySpan({ start, end }: Span): { start: Key; end: Key } {
  return { start: HISTORY_TAG + escapeBound(start), end: end === null ? HISTORY.end : HISTORY_TAG + escapeBound(end) }
}

/** The engine key of a record of the history without its tag. */
export function historyEngineKey(untagged: Key): Key {
  return HISTORY_TAG + untagged
}

export function isHistory(engineKey: Key): boolean {
  return engineKey.startsWith(HISTORY_TAG)
}

/** All idempotency records. */
export const IDEMPOTENCY_RECORDS = { start: IDEMPOTENCY_TAG, end: 'j' }

export function idempotencyKey(key: Key, id: string): Key {
  return IDEMPOTENCY_TAG + escapeKey(key) + id
}

/** The arguments that {@link idempotencyKey} was called with. */
export function readIdempotencyKey(engineKey: Key): { readonly key: Key; readonly id: string } {
  const keyEnd = -IDEMPOTENCY_ID_BYTES - KEY_END.length
  return { key: unescapeKey(engineKey.slice(1, keyEnd)), id: engineKey.slice(-IDEMPOTENCY_ID_BYTES) }
}

export function idempotencySpan({ start, end }: Span): { start: Key; end: Key } {
  const { end: last } = IDEMPOTENCY_RECORDS
  return { start: IDEMPOTENCY_TAG + escapeBound(start), end: end === null ? last : IDEMPOTENCY_TAG + escapeBound(end) }
}

/** The engine key of an idempotency record without its tag. */
export function idempotencyEngineKey(untagged: Key): Key {
  return IDEMPOTENCY_TAG + untagged
}

export function isIdempotencyKey(engineKey: Key): boolean {
  return engineKey.startsWith(IDEMPOTENCY_TAG)
}

/** All ends of values. */
export const EXPIRIES = { start: EXPIRY_TAG, end: 'y' }

export function expiryKey(expiresAt: Version, key: Key): Key {
  return EXPIRY_TAG + hex(expiresAt) + key
}

/** What {@link expiryKey} was given. */
export function readExpiryKey(engineKey: Key): { readonly expiresAt: Version; readonly key: Key } {
  const keyAt = 1 + ID_DIGITS
  return { expiresAt: Number.parseInt(engineKey.slice(1, keyAt), 16), key: engineKey.slice(keyAt) }
}

/** All chunks of snapshots that are not installed. */
export const STAGED: Span = { start: STAGED_TAG, end: 'q' }

export function stagedKey(replicaId: ReplicaId, chunk: number): Key {
  return STAGED_TAG + hex(replicaId) + hex(chunk)
}

export function stagedSpan(replicaId: ReplicaId): Span {
  return { start: STAGED_TAG + hex(replicaId), end: STAGED_TAG + hex(replicaId + 1) }
}

export function dedupKey(replicaId: ReplicaId): Key {
  return DEDUP_TAG + hex(replicaId)
}

export function replicaRecordKey(replicaId: ReplicaId): Key {
  return REPLICA_TAG + hex(replicaId)
}

/** The escaped keys from a bound on are those of the keys from it on: the end mark sorts below every continuation. */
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
