// All that the engine knows of the data of add-ons. The rules hold on every node, even on one that
// serves no add-on, because all replicas must apply an entry alike. The names with "etcd" are for
// the add-on and its tools, and the engine uses only the others.
import { asBuffer, badRequest, type CordilleraError, type Key, requestSlab, type Version } from '@cordillera/base'
import { malformed } from '../codec.js'
import { spanContains } from '../descriptors/descriptor.js'
import type { KeySpan } from '../descriptors/span-list.js'
import { keyspaceSpan } from './keyspace.js'

/** Holds the keys of etcd clients. Each value begins with a {@link ValueHeader}. */
export const ETCD_KEYSPACE = 'cordillera.etcd'
export const ETCD_SPAN = keyspaceSpan(ETCD_KEYSPACE)
/** Holds the leases and the bounds of the history. Its values have no header. */
export const ETCD_META_KEYSPACE = 'cordillera.etcd-meta'
export const ETCD_META_SPAN = keyspaceSpan(ETCD_META_KEYSPACE)
export const ETCD_SPANS = [ETCD_SPAN, ETCD_META_SPAN]

/** These keep recording changes without a watch, as a client may start its first at an old version. */
export const ALWAYS_RECORDED_SPANS: KeySpan[] = [ETCD_SPAN]

/** The span around the key, if its values begin with a {@link ValueHeader}. */
export function trySpanWithHeaders(key: Key): KeySpan | undefined {
  return spanContains(ETCD_SPAN, key) ? ETCD_SPAN : undefined
}

/** The rows of an index contain the keys of users, so they are longer than those. */
export function mayExceedKeyLimit(key: Key): boolean {
  return key.startsWith(ETCD_META_SPAN.start)
}

/** A native write would lack the header, or miss the index of a lease. Restores keep both. */
export function refuseNativeWrite(key: Key): CordilleraError | undefined {
  if (!key.startsWith(ETCD_SPAN.start) && !key.startsWith(ETCD_META_SPAN.start)) return undefined
  return badRequest('this keyspace belongs to the etcd API; change it with an etcd client, such as etcdctl')
}

/** The value as its client wrote it. Values of other keyspaces stay as they are. */
export function withoutValueHeader(key: Key, stored: Uint8Array): Uint8Array {
  return hasValueHeader(stored) && key.startsWith(ETCD_SPAN.start) ? stored.subarray(HEADER_BYTES) : stored
}

/** The facts that etcd keeps about a key, besides its value and the revision of its last write. */
export interface ValueHeader {
  /** A write does not know its version beforehand, so a stored 0 means the entry's own version. */
  readonly createRevision: Version
  /** The number of puts since the key was created. etcd calls it `version`. */
  readonly writeCount: number
  /** A signed 64-bit id, or 0 without a lease. */
  readonly lease: bigint
}

export interface EtcdValue extends ValueHeader {
  readonly value: Uint8Array
}

/** The layout, big-endian: `u8 format, f64 createRevision, f64 writeCount, i64 lease, value`. */
const HEADER_BYTES = 25
const FORMAT = 1
const CREATE_REVISION_AT = 1
const WRITE_COUNT_AT = 9
const LEASE_AT = 17

/** Copies the value. A new key has a `createRevision` of 0 and a `writeCount` of 1. */
export function encodeEtcdValue({ createRevision, writeCount, lease, value }: EtcdValue): Uint8Array {
  const stored = requestSlab.allocate(HEADER_BYTES + value.length)
  stored[0] = FORMAT
  stored.writeDoubleBE(createRevision, CREATE_REVISION_AT)
  stored.writeDoubleBE(writeCount, WRITE_COUNT_AT)
  stored.writeBigInt64BE(lease, LEASE_AT)
  stored.set(value, HEADER_BYTES)
  return stored
}

/**
 * Decodes the entry that was written at `version`, and fills in its `createRevision`. The value is
 * a view of `stored`. Throws `CORRUPT` if the header is missing.
 */
export function decodeEtcdValue(stored: Uint8Array, version: Version): EtcdValue {
  const header = tryValueHeader(stored, version)
  if (header === undefined) throw malformed('etcd value', 'no header')
  const { createRevision, writeCount, lease } = header
  return { createRevision, writeCount, lease, value: stored.subarray(HEADER_BYTES) }
}

/** Like {@link decodeEtcdValue}, but returns undefined if the header is missing. */
export function tryValueHeader(stored: Uint8Array, version: Version): ValueHeader | undefined {
  if (!hasValueHeader(stored)) return undefined
  const bytes = asBuffer(stored)
  return {
    createRevision: bytes.readDoubleBE(CREATE_REVISION_AT) || version,
    writeCount: bytes.readDoubleBE(WRITE_COUNT_AT),
    lease: bytes.readBigInt64BE(LEASE_AT),
  }
}

/** True if the value has the lease of the entry that it replaces. An absent key has no lease. */
export function keepsLease(stored: Uint8Array, old: ValueHeader | undefined): boolean {
  return hasValueHeader(stored) && asBuffer(stored).readBigInt64BE(LEASE_AT) === (old?.lease ?? 0n)
}

/** Edits the header in place, so that it continues the one of the entry that it replaces. */
export function inheritHeader(stored: Uint8Array, old: ValueHeader): void {
  const bytes = asBuffer(stored)
  bytes.writeDoubleBE(old.createRevision, CREATE_REVISION_AT)
  bytes.writeDoubleBE(old.writeCount + 1, WRITE_COUNT_AT)
}

function hasValueHeader(stored: Uint8Array): boolean {
  return stored.length >= HEADER_BYTES && stored[0] === FORMAT
}
