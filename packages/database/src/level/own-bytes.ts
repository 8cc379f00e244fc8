// The one place where an application's keys, values and bounds become bytes of our own. It lies
// directly after the encoding, because `abstract-level` then adds prefixes that take the result on
// trust, and collects a whole batch before it hands us any of it.
import { Buffer, isUtf8 } from 'node:buffer'
import { types } from 'node:util'
import { badRequest } from '@cordillera/base'
import { VALUE_BYTES_MAX } from '@cordillera/ranges'
import type { Encoding, Formatted } from './formats.js'
import { refuseDroppedDigits, refusePromise, refusePromiseInJson, textOf } from './lossy-input.js'

type Bytes = ArrayBufferView | ArrayBufferLike

/** Level's encodings that take a `Buffer` as it is, but most other data as its `String()`. */
const TAKE_BUFFERS = ['utf8', 'buffer', 'view', 'hex', 'base64']

const strictEncodings = new WeakMap<Encoding, Encoding>()

/**
 * Returns `encoding` with an `encode` whose result can be trusted: a string in the format `utf8`,
 * and otherwise a `Buffer` that the application cannot change. Any view or `ArrayBuffer` counts by
 * its bytes. `encode` throws `BAD_REQUEST` for other results, and for data that it would lose.
 */
export function strictEncoding<T>(encoding: Encoding<T>): Encoding<T> {
  return (strictEncodings.get(encoding) ?? createStrict(encoding)) as Encoding<T>
}

/**
 * Other libraries share Level's encodings, so this changes a copy. Its members must be its own,
 * because a database with another copy of `level-transcoder` spreads the encodings that it is given.
 */
function createStrict(encoding: Encoding): Encoding {
  const { name, commonName } = encoding
  const encodeTextOrBytes = (data: unknown): Formatted => {
    if (isBytes(data)) return encoding.encode(bufferOf(data))
    const text = typeof data === 'string' ? data : textOf(data, name)
    const encoded = encoding.encode(text)
    // Level takes `undefined` and `null` as bounds.
    if ((name === 'hex' || name === 'base64') && data !== undefined && data !== null)
      refuseDroppedDigits(text, encoded.length, name)
    return encoded
  }
  const encodeAnything = (data: unknown): Formatted => {
    refusePromise(data, commonName)
    const encoded = encoding.encode(data)
    if (name === 'json') refusePromiseInJson(data, encoded)
    return encoded
  }
  const encodeChecked = TAKE_BUFFERS.includes(name) ? encodeTextOrBytes : encodeAnything
  const encode = (data: unknown): Formatted | undefined => {
    const encoded = encodeChecked(data)
    // Level also encodes a bound that is undefined. It then stays unset, for example in JSON.
    return data === undefined && encoded === undefined ? undefined : toOwnBytes(encoded, encoding)
  }
  const strict: Encoding = Object.assign(Object.create(Object.getPrototypeOf(encoding)), encoding, { encode })
  strictEncodings.set(encoding, strict).set(strict, strict)
  return strict
}

function describe(result: unknown): string {
  if (result === undefined || result === null) return String(result)
  if (types.isPromise(result)) return 'a promise'
  return typeof result === 'object' ? 'an object' : `a ${typeof result}`
}

function toOwnBytes(encoded: unknown, encoding: Encoding): Formatted {
  const { format } = encoding
  if (typeof encoded === 'string') return format === 'utf8' ? encoded : Buffer.from(encoded)
  if (!isBytes(encoded)) {
    // Nobody else would handle its rejection.
    if (types.isPromise(encoded)) encoded.catch(() => {})
    const what = describe(encoded)
    throw badRequest(`the encoding "${encoding.commonName}" must return a string or bytes, but it returned ${what}`)
  }
  const bytes = bufferOf(encoded)
  if (format === 'utf8') {
    if (isUtf8(bytes)) return bytes.toString()
    throw badRequest(
      `the encoding "${encoding.commonName}" returned bytes that are not UTF-8; give it the format "buffer"`,
    )
  }
  // The limits on sizes refuse it later, and its copy could exhaust the memory.
  if (bytes.length > VALUE_BYTES_MAX) return bytes
  const copy = Buffer.allocUnsafe(bytes.length)
  copy.set(bytes)
  return copy
}

/**
 * `abstract-level` defers a call while its level opens, and encodes the arguments only then. This
 * copies an argument that is a buffer, and keeps its class for the encoding and the hooks.
 */
export function copyIfDeferred<T>(level: { readonly status: string }, data: T): T {
  if (level.status !== 'opening' || !isBytes(data) || isOfSubclass(data)) return data
  const { buffer } = new Uint8Array(bufferOf(data))
  if (!ArrayBuffer.isView(data)) return buffer as T
  return (Buffer.isBuffer(data) ? Buffer.from(buffer) : Reflect.construct(data.constructor, [buffer])) as T
}

/** We cannot copy these, because a subclass may have other arguments and fields of its own. */
function isOfSubclass(bytes: Bytes): boolean {
  return bytes.constructor !== Buffer && bytes.constructor.name !== Reflect.get(bytes, Symbol.toStringTag)
}

/** It avoids `instanceof`, because Jest runs its tests with another set of classes. */
function isBytes(data: unknown): data is Bytes {
  return typeof data === 'object' && (ArrayBuffer.isView(data) || types.isAnyArrayBuffer(data))
}

/** Wraps the bytes without copying them. */
function bufferOf(bytes: Bytes): Buffer {
  // An empty `Buffer` may be detached, and a `length` can be forged.
  if (Buffer.isBuffer(bytes) && bytes.length > 0 && bytes.length === bytes.byteLength) return bytes
  try {
    if (ArrayBuffer.isView(bytes)) return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength)
    return Buffer.from(bytes)
  } catch (cause) {
    throw badRequest('a buffer has been detached, so its bytes are gone; transfer it only after the call', cause)
  }
}
