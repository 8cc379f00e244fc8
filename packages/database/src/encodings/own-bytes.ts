// The one place where an application's keys, values and bounds become bytes of our own. It lies
// directly after the encoding, because `abstract-level` then adds prefixes that take the result on
// trust, and collects a whole batch before it hands us any of it.
import { Buffer, isUtf8 } from 'node:buffer'
import { types } from 'node:util'
import { allocateWithHeadroom, badRequest, dateOf, HEADROOM_FROM_BYTES } from '@cordillera/base'
import { VALUE_BYTES_MAX } from '@cordillera/ranges'
import { currentMeter, withMeter } from './batch-meter.js'
import type { Encoding, Formatted } from './formats.js'
import { LEVEL_JSON, prepareJson } from './json.js'
import { refuseDroppedDigits, refusePromise, textOf } from './lossy-input.js'
import { MSGPACK } from './msgpack.js'
import { refuseOversized } from './oversized-data.js'
import { TUPLE } from './tuple.js'

type Bytes = ArrayBufferView | ArrayBufferLike

/** The levels of an argument that are copied. More could overflow the stack. */
const COPY_DEPTH_MAX = 256
/** Roughly the memory that the copy of one member takes. */
const MEMBER_BYTES = 256
/** The members that are copied without a check of the argument's size. */
const UNCHECKED_MEMBERS_MAX = 50_000

/** Level's encodings that take a `Buffer` as it is, but most other data as its `String()`. */
const TAKE_BUFFERS = ['utf8', 'buffer', 'view', 'hex', 'base64']

/** For the values of indexes. It is a view of Node's pool, so nobody can detach it. */
const EMPTY = Buffer.allocUnsafe(1).subarray(1)

const strictEncodings = new WeakMap<Encoding, Encoding>()

/**
 * Returns `encoding` with an `encode` whose result can be trusted: a string in the format `utf8`,
 * and otherwise a `Buffer` that the application cannot change. Any view or `ArrayBuffer` counts by
 * its bytes. `encode` throws `BAD_REQUEST` for other results, and for data that it would lose.
 */
export function strictEncoding<T>(encoding: Encoding<T>): Encoding<T> {
  return (strictEncodings.get(encoding) ?? createStrict(encoding)) as Encoding<T>
}

/** False for an application's own encoding. `encoding` must be a result of {@link strictEncoding}. */
export function isBuiltIn(encoding: Encoding): boolean {
  const { name } = encoding
  if (TAKE_BUFFERS.includes(name) || name === MSGPACK.name || name === TUPLE.name) return true
  return encoding === strictEncodings.get(LEVEL_JSON as Encoding)
}

/**
 * Other libraries share Level's encodings, so this changes a copy. Its members must be its own,
 * because a database with another copy of `level-transcoder` spreads the encodings that it is given.
 */
function createStrict(encoding: Encoding): Encoding {
  const { name, commonName } = encoding
  const encodeTextOrBytes = (data: unknown): Formatted => {
    if (isBytes(data)) {
      const bytes = bufferOf(data)
      if (encoding.format === 'utf8') refuseFarOversized(bytes)
      return encoding.encode(bytes)
    }
    const text = typeof data === 'string' ? data : textOf(data, name)
    refuseFarOversized(text)
    const encoded = encoding.encode(text)
    if (name === 'hex' || name === 'base64') refuseDroppedDigits(text, encoded.length, name)
    return encoded
  }
  const encodeAnything = (data: unknown): Formatted => {
    refusePromise(data, commonName)
    return encoding.encode(encoding === LEVEL_JSON ? prepareJson(data) : data)
  }
  const encodeChecked = TAKE_BUFFERS.includes(name) ? encodeTextOrBytes : encodeAnything
  const encode = (data: unknown): Formatted | undefined => {
    const meter = currentMeter()
    const encoded = meter === undefined ? encodeChecked(data) : withMeter(undefined, encodeChecked, data)
    // An application's own encoding may leave a bound unset.
    if (data === undefined && encoded === undefined) return undefined
    const own = toOwnBytes(encoded, encoding)
    // A single value that is too large must not be called a large batch.
    meter?.count(0, Math.min(own.length, VALUE_BYTES_MAX))
    return own
  }
  const strict: Encoding = Object.assign(Object.create(Object.getPrototypeOf(encoding)), encoding, { encode })
  strictEncodings.set(encoding, strict).set(strict, strict)
  return strict
}

/** Leaves the sizes near the limit to the exact checks. Hex takes two characters for a byte. */
function refuseFarOversized({ length }: Formatted): void {
  refuseOversized(length / 2)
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
  if (bytes.length > VALUE_BYTES_MAX || bytes === EMPTY) return bytes
  const copy =
    bytes.length >= HEADROOM_FROM_BYTES ? allocateWithHeadroom(bytes.length) : Buffer.allocUnsafe(bytes.length)
  copy.set(bytes)
  return copy
}

/**
 * `abstract-level` defers a call while its level opens, and encodes the arguments only then. This
 * copies an argument, and keeps its classes for the encoding and the hooks. Only instances of the
 * application's own classes, and constants, stay as they are. Before the copy becomes large, this
 * calls `checkSize` once.
 */
export function copyIfDeferred<T>(level: { readonly status: string }, data: T, checkSize?: () => void): T {
  return level.status === 'opening' ? (copyOf(data, { copies: new Map(), members: 0, checkSize }) as T) : data
}

/** The state of a pass over one argument. */
interface Walk {
  /** Keeps a cycle a cycle, for the encoding to refuse. */
  readonly copies: Map<object, object>
  members: number
  checkSize: (() => void) | undefined
}

function count(walk: Walk, members: number): void {
  walk.members += members
  if (walk.members <= UNCHECKED_MEMBERS_MAX) return
  walk.checkSize?.()
  walk.checkSize = undefined
}

function copyOf(data: unknown, walk: Walk, depth = 0): unknown {
  if (typeof data !== 'object' || data === null || types.isProxy(data) || depth > COPY_DEPTH_MAX) return data
  if (isBytes(data)) {
    if (isOfSubclass(data)) return data
    count(walk, bufferOf(data).length / MEMBER_BYTES)
    return copyOfBytes(data)
  }
  const { copies } = walk
  if (copies.has(data)) return copies.get(data)
  const copy = emptyLike(data)
  if (copy === undefined) return data
  copies.set(data, copy)
  const inner = (member: unknown): unknown => {
    count(walk, 1)
    return copyOf(member, walk, depth + 1)
  }
  // The list of a long array's names is large too.
  if (Array.isArray(data)) count(walk, data.length)
  if (copy instanceof Map) for (const [key, value] of data as typeof copy) copy.set(inner(key), inner(value))
  if (copy instanceof Set) for (const member of data as typeof copy) copy.add(inner(member))
  // A copy would lose what marks a constant, such as a sentinel or the result of `JSON.rawJSON`.
  let isConstant = Object.isFrozen(data) && !(copy instanceof Map || copy instanceof Set || types.isDate(copy))
  for (const name of Reflect.ownKeys(data)) {
    const property = Object.getOwnPropertyDescriptor(data, name)!
    const value = inner(property.value)
    isConstant &&= Object.is(value, property.value)
    Object.defineProperty(copy, name, 'value' in property ? { ...property, value } : property)
  }
  if (isConstant) copies.set(data, data)
  return copies.get(data)
}

/** Returns undefined for an object that may have private fields. */
function emptyLike(data: object): object | undefined {
  const prototype = Object.getPrototypeOf(data)
  if (prototype === null || Object.getPrototypeOf(prototype) === null) return Object.create(prototype)
  const name = prototype.constructor?.name
  if (name === 'Array' && Array.isArray(data)) return []
  if (name === 'Map' && types.isMap(data)) return new Map()
  if (name === 'Set' && types.isSet(data)) return new Set()
  return name === 'Date' && types.isDate(data) ? dateOf(data.getTime()) : undefined
}

function copyOfBytes(bytes: Bytes): Bytes {
  const { buffer } = new Uint8Array(bufferOf(bytes))
  if (!ArrayBuffer.isView(bytes)) return buffer
  return Buffer.isBuffer(bytes) ? Buffer.from(buffer) : Reflect.construct(bytes.constructor, [buffer])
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
    if (!ArrayBuffer.isView(bytes)) return Buffer.from(bytes)
    const { buffer, byteLength } = bytes
    if (byteLength === 0 && !(buffer as ArrayBuffer).detached) return EMPTY
    return Buffer.from(buffer, bytes.byteOffset, byteLength)
  } catch (cause) {
    throw badRequest('a buffer has been detached, so its bytes are gone; transfer it only after the call', cause)
  }
}
