import { type ByteReader, type ByteWriter, type Key, NO_BYTES, type Version } from '@cordillera/base'
import { malformed, readKey, readList } from '../codec.js'
import { type Expiring, withExpiry } from '../data/expiry.js'
import { BOUND_BYTES_MAX, type KeySpan } from '../descriptors/span-list.js'

/** The change of one key at one version. */
export interface Change extends Expiring {
  readonly type: (typeof TYPES)[number]
  readonly key: Key
  readonly version: Version
  /** Empty unless the type is `put` or `renew`. */
  readonly value: Uint8Array
}

/** A `renew` is the put of a `touch`: the same value with a new version and expiry. */
const TYPES = ['put', 'del', 'expire', 'renew'] as const
/** The heap that the objects of one change take. */
const OVERHEAD_BYTES = 160

/** The memory that a change takes. Its encoding is smaller. */
export function changeBytes({ key, value }: Pick<Change, 'key' | 'value'>): number {
  return OVERHEAD_BYTES + key.length + value.length
}

export function withValue({ type, key, version, expiresAt }: Change, value: Uint8Array): Change {
  return withExpiry({ type, key, version, value }, expiresAt)
}

export function byKey(a: { readonly key: Key }, b: { readonly key: Key }): number {
  return a.key < b.key ? -1 : Number(a.key > b.key)
}

export function byVersionAndKey(a: Change, b: Change): number {
  return a.version - b.version || byKey(a, b)
}

/** Writes `varint count, count × (u8 type, key, u53 version, [bytes value, expiresAt or 0])`. */
export function writeChanges(writer: ByteWriter, changes: readonly Change[]): ByteWriter {
  writer.varint(changes.length)
  for (const { type, key, version, value, expiresAt = 0 } of changes) {
    writer.u8(TYPES.indexOf(type)).key(key).u53(version)
    if (hasValue(type)) writer.bytes(value).varint(expiresAt)
  }
  return writer
}

/** Values are views of the reader's bytes. */
export function readChanges(reader: ByteReader): Change[] {
  return readList(reader, () => {
    const type = TYPES[reader.u8()]
    if (type === undefined) throw malformed('change', 'unknown type')
    const change = {
      type,
      key: readKey(reader),
      version: reader.u53(),
      value: hasValue(type) ? reader.bytes() : NO_BYTES,
    }
    return hasValue(type) ? withExpiry(change, reader.varint() || undefined) : change
  })
}

function hasValue(type: Change['type']): boolean {
  return type === 'put' || type === 'renew'
}

/** A span whose changes are of interest, or are known, after the version `since`. */
export interface SpanSince extends KeySpan {
  readonly since: Version
}

export function writeSpansSince(writer: ByteWriter, spans: readonly SpanSince[]): void {
  writer.varint(spans.length)
  for (const { start, end, since } of spans) writer.key(start).key(end).varint(since)
}

export function readSpansSince(reader: ByteReader): SpanSince[] {
  return readList(reader, () => ({
    start: reader.key(BOUND_BYTES_MAX),
    end: reader.key(BOUND_BYTES_MAX),
    since: reader.varint(),
  }))
}
