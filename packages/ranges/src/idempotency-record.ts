import { Buffer } from 'node:buffer'
import { ByteReader, ByteWriter, type Key, type Version } from '@cordillera/base'
import { OUTCOME_REUSED, OUTCOME_UNREADABLE, type OutcomeCode, readOutcome, writeOutcome } from './outcome.js'

/**
 * The outcome of a request with an idempotency key. The record is a row of the state database beside
 * the key that the request wrote, so that it goes where that key goes: at splits and merges, and in
 * snapshots.
 *
 * A record counts for ten minutes. Entries say which timestamp is that old, so that all replicas
 * agree. It is removed some time later.
 */
export interface IdempotencyRecord {
  /** The key of the command. Of a batch that is its first key. */
  readonly key: Key
  /** Which operation it is, among those of this key: 16 bytes, a char each. */
  readonly id: string
  /** A hash of the request: 16 bytes, a char each. */
  readonly fingerprint: string
  readonly outcome: OutcomeCode
  /** The timestamp of the entry that made it. */
  readonly madeAt: Version
}

/** How long a request may be sent again. */
export const IDEMPOTENCY_MS = 600_000
const ID_BYTES = 16
const NONE: readonly IdempotencyRecord[] = []

/** `16 bytes fingerprint, varint madeAt, outcome`: everything but the key and the id, which are the row's key. */
export function encodeIdempotencyRecord({ fingerprint, madeAt, outcome }: IdempotencyRecord): Uint8Array {
  const writer = new ByteWriter(40)
  writer.raw(Buffer.from(fingerprint, 'latin1')).varint(madeAt)
  writeOutcome(writer, outcome)
  return writer.take()
}

/** Throws `CORRUPT`. */
export function decodeIdempotencyRecord(key: Key, id: string, bytes: Uint8Array): IdempotencyRecord {
  const reader = new ByteReader(bytes)
  const fingerprint = reader.raw(ID_BYTES).toString('latin1')
  const madeAt = reader.varint()
  const record = { key, id, fingerprint, outcome: readOutcome(reader), madeAt }
  reader.end()
  return record
}

/** The records that one entry finds and makes. Commands see those of earlier ones in the same entry. */
export class IdempotencyChecks {
  readonly #find: (key: Key, id: string) => IdempotencyRecord | 'unreadable' | undefined
  #made: Map<string, IdempotencyRecord> | undefined

  constructor(find: (key: Key, id: string) => IdempotencyRecord | 'unreadable' | undefined) {
    this.#find = find
  }

  get made(): readonly IdempotencyRecord[] {
    return this.#made === undefined ? NONE : [...this.#made.values()]
  }

  /** The outcome of the request, REUSED if it was another one; undefined: it has not run. */
  outcomeOf(key: Key, idempotency: Uint8Array, tenMinutesAgo: Version): OutcomeCode | undefined {
    const { id, fingerprint } = split(idempotency)
    const record = this.#made?.get(id + key) ?? this.#find(key, id)
    if (record === 'unreadable') return OUTCOME_UNREADABLE
    if (record === undefined || record.madeAt <= tenMinutesAgo) return undefined
    return record.fingerprint === fingerprint ? record.outcome : OUTCOME_REUSED
  }

  /** Remembers a request that {@link outcomeOf} did not know. */
  add(key: Key, idempotency: Uint8Array, outcome: OutcomeCode, madeAt: Version): void {
    const { id, fingerprint } = split(idempotency)
    this.#made ??= new Map()
    this.#made.set(id + key, { key, id, fingerprint, outcome, madeAt })
  }
}

/** The id of the request, as records have it. */
export function idempotencyIdOf(idempotency: Uint8Array): string {
  return split(idempotency).id
}

function split(idempotency: Uint8Array): { readonly id: string; readonly fingerprint: string } {
  const chars = Buffer.from(idempotency).toString('latin1')
  return { id: chars.slice(0, ID_BYTES), fingerprint: chars.slice(ID_BYTES) }
}
