import { Buffer } from 'node:buffer'
import {
  allocateWithHeadroom,
  asBuffer,
  CordilleraError,
  HEADROOM_FROM_BYTES,
  isAscii,
  type Key,
  keyFromBytes,
  keyFromText,
  NO_BYTES,
  prefixEnd,
  requestSlab,
  unpooledCopy,
} from '@cordillera/base'
import { KEY_BYTES_MAX, type Span, VALUE_BYTES_MAX } from '@cordillera/ranges'
import { LevelError } from '../level-error.js'
import { LEVEL_MSGPACK, LEVEL_TUPLE } from './own-encodings.js'
import { decodeTupleKey, TUPLE } from './tuple.js'

/** The formats of `abstract-level`. Internally, keys are byte strings and values are bytes. */
export type Format = 'utf8' | 'buffer' | 'view'

export type Formatted = string | Buffer | Uint8Array

/** Prefixes a range bound or seek target. Unlike keys, these have no size limit. */
export function boundOf(prefix: Key, key: Formatted): Key {
  if (typeof key !== 'string') return prefix + keyFromBytes(key)
  // Reading a concatenated string makes V8 copy it. Reading the whole key saves a second copy.
  const joined = prefix + key
  return isAscii(joined, prefix.length) ? joined : prefix + keyFromText(key)
}

export interface Encoding<T = unknown> {
  readonly format: Format
  readonly name: string
  readonly commonName: string
  encode(data: T): Formatted
  decode(data: Formatted): T
}

/** How a database or a sublevel encodes. Without an argument, the methods return its defaults. */
export interface Encodings {
  /** Only on a sublevel. */
  readonly prefix?: string
  prefixKey(key: Formatted, format: Format, isLocal: boolean): Formatted
  keyEncoding<K>(encoding?: unknown): Encoding<K>
  valueEncoding<V>(encoding?: unknown): Encoding<V>
}

export function requireKey(key: unknown): void {
  if (key === null || key === undefined) throw new LevelError('LEVEL_INVALID_KEY', 'Key cannot be null or undefined')
}

/** Returns the span of the keys that the option `prefix` selects. They all start with `within`. */
export function encodePrefix<K>(within: Key, encoding: Encoding<K>, prefix: K): Span {
  const start = boundOf(within, encoding.encode(prefix))
  // No part of a tuple starts with 0xff. That byte continues a string after a zero byte instead.
  if (encoding.name === TUPLE.name) return { start, end: `${start}\xff` }
  return { start, end: prefixEnd(start) ?? null }
}

/** `within` is the prefix of a sublevel, if `key` lacks it. It counts towards the size. */
export function keyOf(prefix: Key, key: Formatted, within: Key = ''): Key {
  const fullKey = boundOf(prefix + within, key)
  const bytes = fullKey.length - prefix.length
  if (bytes > KEY_BYTES_MAX) {
    const detail = `the key has ${bytes} bytes; the limit is ${KEY_BYTES_MAX}`
    throw new CordilleraError('KEY_TOO_LARGE', { detail })
  }
  return fullKey
}

export function formatKey(key: Key, prefixLength: number, format: Format): Formatted {
  const own = key.slice(prefixLength)
  // V8 reads the whole key faster than its slice. Invalid UTF-8 decodes to replacement characters.
  if (format === 'utf8') return isAscii(key, prefixLength) ? own : Buffer.from(own, 'latin1').toString('utf8')
  // The application may keep the key, so it must not be a view of Node's pool.
  const bytes = Buffer.allocUnsafeSlow(own.length)
  bytes.write(own, 'latin1')
  return bytes
}

/** Returns a stored key in the application's form. Throws if it does not fit the encoding. */
export function decodeKey<K>(key: Key, prefixLength: number, encoding: Encoding<K>): K {
  if (encoding.decode === LEVEL_TUPLE.decode) return decodeTupleKey(key, prefixLength) as K
  return encoding.decode(formatKey(key, prefixLength, encoding.format))
}

/**
 * Like {@link decodeKey}, for a value. Our `msgpack` keeps no part of its input, so it needs no
 * copy.
 */
export function decodeValue<V>(value: Uint8Array, encoding: Encoding<V>): V {
  return encoding.decode(encoding.decode === LEVEL_MSGPACK.decode ? value : formatValue(value, encoding.format))
}

/** Always copies, because other readers may share `value`, and the application may keep the result. */
export function formatValue(value: Uint8Array, format: Format): Formatted {
  return format === 'utf8' ? asBuffer(value).toString() : unpooledCopy(value)
}

/**
 * Checks the size of a value that `strictEncoding` has returned. The result shares no memory with
 * Node's pool, because a write may wait long.
 */
export function storedValueOf(value: Formatted): Uint8Array {
  if (value.length === 0) return NO_BYTES
  const length = typeof value === 'string' ? Buffer.byteLength(value) : value.length
  if (length > VALUE_BYTES_MAX) {
    const detail = `the value has ${length} bytes; the limit is ${VALUE_BYTES_MAX}`
    throw new CordilleraError('VALUE_TOO_LARGE', { detail })
  }
  if (typeof value !== 'string') return requestSlab.unpin(value)
  const bytes = length < HEADROOM_FROM_BYTES ? requestSlab.allocate(length) : allocateWithHeadroom(length)
  bytes.write(value)
  return bytes
}
