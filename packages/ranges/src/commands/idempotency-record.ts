import { Buffer } from 'node:buffer'
import { assert, ByteReader, ByteWriter, type Key, unpooledConcat, type Version } from '@cordillera/base'
import { type OutcomeCode, readOutcome, writeOutcome } from './outcome.js'

/**
 * The outcome of a request with an idempotency key. It is stored under the key that the request
 * wrote, so it follows that key through splits, merges and snapshots.
 */
export interface IdempotencyRecord {
  /** For a batch, its first key. */
  readonly key: Key
  /** Identifies the request among those for this key. 16 bytes as a latin1 string. */
  readonly id: string
  /** A hash of the request. 16 bytes as a latin1 string. */
  readonly fingerprint: string
  readonly outcome: OutcomeCode
  /** The timestamp of the entry that created the record. */
  readonly madeAt: Version
}

/**
 * How long a client may safely retry a request. That outlasts an outage of some minutes, but every
 * such write keeps a record on disk for as long.
 */
export const IDEMPOTENCY_MS = 600_000
const ID_BYTES = 16
/** Ample for a UUID with a prefix. Only a hash is stored, so the limit just bounds the input. */
export const IDEMPOTENCY_KEY_CHARS_MAX = 255

export function isIdempotencyKey(key: unknown): key is string {
  return typeof key === 'string' && key.length <= IDEMPOTENCY_KEY_CHARS_MAX && /^[\x21-\x7e]+$/.test(key)
}

/**
 * Returns a 16-byte operation id followed by a 16-byte request fingerprint. Both depend only on the
 * request, so a retry can go to any node. `key` includes its keyspace prefix, and `request` is a
 * SHA-256 digest of everything that the request asks for.
 */
export function makeIdempotency(
  sha256: (bytes: Uint8Array) => Uint8Array,
  key: Key,
  idempotencyKey: string,
  request: Uint8Array,
): Uint8Array {
  // The separator is unambiguous, because an idempotency key has no zero bytes.
  const id = sha256(Buffer.from(`${key}\x00${idempotencyKey}`, 'latin1'))
  return unpooledConcat([id.subarray(0, ID_BYTES), request.subarray(0, ID_BYTES)])
}

/** Returns what {@link makeIdempotency} returns for a batch, if its record is stored under `key`. */
export type BatchIdempotency = (key: Key) => Uint8Array

/**
 * The keys that hold the records of a batch, which must write at least one key. Its outcome belongs
 * to its first counter, or else to the first key that it writes. A repeat in another order would
 * not look there, so the batch first *claims* its lowest key with a record that such a repeat meets.
 * Batches with counters need no claim, because their callers sort them.
 */
export function recordKeysOf(batch: readonly { readonly kind: string; readonly key: Key }[]): {
  readonly outcome: Key
  readonly claim?: Key
} {
  const counter = batch.find(({ kind }) => kind === 'add')
  if (counter !== undefined) return { outcome: counter.key }
  const outcome = batch.find(({ kind }) => kind !== 'check')!.key
  let claim = outcome
  for (const { kind, key } of batch) if (key < claim && kind !== 'check') claim = key
  return claim === outcome ? { outcome } : { outcome, claim }
}

/**
 * Gives each user their own operation ids, so that nobody gets or blocks another's answer.
 * `hexSha256` returns the digest of a text in hexadecimal.
 */
export function idempotencyForUser(
  hexSha256: (text: string) => string,
  idempotency: Uint8Array,
  user: string,
): Uint8Array {
  const id = Buffer.from(hexSha256(splitIdempotency(idempotency).id + user), 'hex')
  assert(id.length >= ID_BYTES, 'the digest fills an operation id')
  return unpooledConcat([id.subarray(0, ID_BYTES), idempotency.subarray(ID_BYTES)])
}

/** Omits `key` and `id`, which form the row's key. */
export function encodeIdempotencyRecord({ fingerprint, madeAt, outcome }: IdempotencyRecord): Uint8Array {
  const writer = new ByteWriter(40).stamp()
  writer.raw(Buffer.from(fingerprint, 'latin1')).varint(madeAt)
  writeOutcome(writer, outcome)
  return writer.take()
}

export function decodeIdempotencyRecord(key: Key, id: string, bytes: Uint8Array): IdempotencyRecord {
  const reader = new ByteReader(bytes).stamp()
  const fingerprint = reader.raw(ID_BYTES).toString('latin1')
  const madeAt = reader.varint()
  const record = { key, id, fingerprint, outcome: readOutcome(reader), madeAt }
  reader.end()
  return record
}

export function splitIdempotency(idempotency: Uint8Array): { readonly id: string; readonly fingerprint: string } {
  const chars = Buffer.from(idempotency).toString('latin1')
  return { id: chars.slice(0, ID_BYTES), fingerprint: chars.slice(ID_BYTES) }
}
