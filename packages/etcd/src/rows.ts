import { type Key, keyAfter, keyFromBytes, keyToBytes, prefixEnd } from '@cordillera/base'
import {
  decodeEtcdValue,
  ETCD_META_SPAN,
  ETCD_SPAN,
  type KeySpan,
  shortenBound,
  type VersionedValue,
} from '@cordillera/ranges'
import type { KeyRange, KeyValue } from './messages.js'

/** Where this package stores what. The README has the table. Every `Key` here has its prefix. */

export function storedKey(key: Uint8Array): Key {
  return ETCD_SPAN.start + keyFromBytes(key)
}

export function clientKey(stored: Key): Uint8Array {
  return keyToBytes(stored.slice(ETCD_SPAN.start.length))
}

/** A reversed range becomes an empty span. */
export function spanOf({ key, rangeEnd }: KeyRange): KeySpan {
  const start = storedKey(key)
  if (rangeEnd.length === 0) return { start, end: keyAfter(start) }
  const end = rangeEnd.length === 1 && rangeEnd[0] === 0 ? ETCD_SPAN.end : storedKey(rangeEnd)
  return { start: shortenBound(start), end: shortenBound(end < start ? start : end) }
}

/** The value is a view of the entry's bytes. */
export function toKeyValue(stored: Key, entry: VersionedValue): KeyValue {
  const { createRevision, writeCount, lease, value } = decodeEtcdValue(entry.value, entry.version)
  return { key: clientKey(stored), createRevision, modRevision: entry.version, version: writeCount, value, lease }
}

export const FIRST_ROW: Key = `${ETCD_META_SPAN.start}first`
export const COMPACTED_ROW: Key = `${ETCD_META_SPAN.start}compacted`
export const ELECTED_ROW: Key = `${ETCD_META_SPAN.start}elected`
export const BOOKMARK_ROWS = spanUnder(`${ETCD_META_SPAN.start}bookmark/`)
export const LEASE_ROWS = spanUnder(`${ETCD_META_SPAN.start}lease/`)
export const RENEWED_ROWS = spanUnder(`${ETCD_META_SPAN.start}renewed/`)

const LEASE_ID_DIGITS = 16

export function leaseRow(id: bigint): Key {
  return LEASE_ROWS.start + formatLeaseId(id)
}

export function renewedRow(id: bigint): Key {
  return RENEWED_ROWS.start + formatLeaseId(id)
}

/** The inverse of {@link leaseRow} and {@link renewedRow}. */
export function leaseOfRow(row: Key): bigint {
  return BigInt.asIntN(64, BigInt(`0x${row.slice(-LEASE_ID_DIGITS)}`))
}

/** The index of a lease has one empty row for each key whose header names the lease. */
export function attachedRows(id: bigint): KeySpan {
  return spanUnder(`${ETCD_META_SPAN.start}attached/${formatLeaseId(id)}/`)
}

export function attachedRow(id: bigint, stored: Key): Key {
  return attachedRows(id).start + stored.slice(ETCD_SPAN.start.length)
}

const ATTACHED_PREFIX_BYTES = attachedRows(0n).start.length

export function keyOfAttachedRow(row: Key): Key {
  return ETCD_SPAN.start + row.slice(ATTACHED_PREFIX_BYTES)
}

/** Holds a revision up to which such a watch has no event after `since`. The key may be too long. */
export function bookmarkRow({ start, end }: KeySpan, filters: ReadonlySet<number>, since: number): Key {
  return `${BOOKMARK_ROWS.start}${since}/${JSON.stringify([start, end, ...filters])}`
}

/** Rows hold numbers as decimal text, so that the console can show them. */
export function encodeNumber(value: number): Uint8Array {
  return keyToBytes(String(value))
}

export function decodeNumber(bytes: Uint8Array): number {
  return Number(keyFromBytes(bytes))
}

function formatLeaseId(id: bigint): string {
  return BigInt.asUintN(64, id).toString(16).padStart(LEASE_ID_DIGITS, '0')
}

function spanUnder(prefix: Key): KeySpan {
  return { start: prefix, end: prefixEnd(prefix)! }
}
