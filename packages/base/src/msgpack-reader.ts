/**
 * Reads MessagePack that another user may have written, with memory in proportion to its size. It
 * accepts the standard types and the extensions of the encoding `'msgpack'`. Decision 0008 of the
 * package `database` says why msgpackr does not do this job.
 */
import { dateOf } from './time-format.js'

/** The extension types of a `Map` and a `Set`, whose data is an array of their entries. */
export const MSGPACK_MAP_TYPE = 0x4d
export const MSGPACK_SET_TYPE = 0x53
const UNDEFINED_TYPE = 0x00
const BIGINT_TYPE = 0x42
const TYPED_ARRAY_TYPE = 0x74
const TIMESTAMP_TYPE = 0xff

/** The deepest nesting of a stored value. A `Map` counts once, although it is two nested arrays. */
export const MSGPACK_DEPTH_MAX = 256
/** A longer string is quicker to read with a `TextDecoder`. */
const SHORT_STRING_BYTES_MAX = 12
const ARRAY_INDEX_MAX = 2 ** 32 - 2

export interface MsgpackOptions {
  /** The most members that all arrays and maps may have together. By default, there is no limit. */
  readonly itemsMax?: number
  /** Converts binary data, which is otherwise a view of the input. */
  readonly toBinary?: (view: Uint8Array) => unknown
  /** Converts a 64-bit integer, which is otherwise a `bigint`. */
  readonly toInt64?: (integer: bigint) => unknown
  /** Returns a `Map` or `Set` as the array of its entries. */
  readonly collectionsAsArrays?: boolean
}

/** Throws a `TypeError` unless the bytes are exactly one value. Maps become plain objects. */
export function readMsgpack(bytes: Uint8Array, options: MsgpackOptions = {}): unknown {
  return new MsgpackReader(bytes, options).valueUpTo(bytes.length, 0)
}

/** Holds a number while it is converted, because a `DataView` of each input would be slow. */
const scratch = new DataView(new ArrayBuffer(8))
const utf8 = new TextDecoder('utf-8', { ignoreBOM: true })

class MsgpackReader {
  readonly #bytes: Uint8Array
  readonly #options: MsgpackOptions
  #at = 0
  #itemsLeft: number

  constructor(bytes: Uint8Array, options: MsgpackOptions) {
    this.#bytes = bytes
    this.#options = options
    // Each item takes at least a byte, so a false count fails before anything is allocated for it.
    this.#itemsLeft = Math.min(bytes.length, options.itemsMax ?? bytes.length)
  }

  valueUpTo(end: number, depth: number): unknown {
    const value = this.#value(depth)
    if (this.#at !== end) throw invalid('a value does not fill its bytes')
    return value
  }

  #value(depth: number): unknown {
    const token = this.#bytes[this.#skip(1)]!
    if (token <= 0x7f) return token
    if (token <= 0x8f) return this.#object(token - 0x80, depth)
    if (token <= 0x9f) return this.#array(token - 0x90, depth)
    if (token <= 0xbf) return this.#string(token - 0xa0)
    if (token === 0xc0) return null
    if (token === 0xc1) throw invalid('the type 0xc1 is reserved')
    if (token <= 0xc3) return token === 0xc3
    // Within each of the following groups, the width doubles from one token to the next.
    if (token <= 0xc6) return this.#binary(this.#unsigned(1 << (token - 0xc4)))
    if (token <= 0xc9) return this.#extension(this.#unsigned(1 << (token - 0xc7)), depth)
    if (token <= 0xcb) return token === 0xca ? this.#number(4).getFloat32(0) : this.#number(8).getFloat64(0)
    if (token <= 0xce) return this.#unsigned(1 << (token - 0xcc))
    if (token === 0xcf) return this.#int64(this.#number(8).getBigUint64(0))
    if (token <= 0xd2) return this.#signed(1 << (token - 0xd0))
    if (token === 0xd3) return this.#int64(this.#number(8).getBigInt64(0))
    if (token <= 0xd8) return this.#extension(1 << (token - 0xd4), depth)
    if (token <= 0xdb) return this.#string(this.#unsigned(1 << (token - 0xd9)))
    if (token <= 0xdd) return this.#array(this.#unsigned(2 << (token - 0xdc)), depth)
    if (token <= 0xdf) return this.#object(this.#unsigned(2 << (token - 0xde)), depth)
    return token - 0x100
  }

  #array(count: number, depth: number): unknown[] {
    this.#checkLimits(count, depth)
    const array = new Array(count)
    for (let i = 0; i < count; i++) array[i] = this.#value(depth + 1)
    return array
  }

  #object(count: number, depth: number): object {
    this.#checkLimits(count, depth)
    const object: Record<string, unknown> = {}
    let isSparse = false
    for (let i = 0; i < count; i++) {
      const name = nameOf(this.#value(depth + 1))
      const first = name.charCodeAt(0)
      if (first >= 0x30 && first <= 0x39 && !isSparse) {
        // V8 would allocate an array of 12 KB for `{ 1023: 0 }`. Once an object has had a huge
        // index, V8 keeps its indexes in a hash table instead.
        object[ARRAY_INDEX_MAX] = 0
        delete object[ARRAY_INDEX_MAX]
        isSparse = true
      }
      object[name] = this.#value(depth + 1)
    }
    return object
  }

  #checkLimits(count: number, depth: number): void {
    if (depth >= 2 * MSGPACK_DEPTH_MAX) throw invalid('the value is nested too deeply')
    this.#itemsLeft -= count
    if (this.#itemsLeft < 0) throw invalid('the value has too many items')
  }

  #extension(length: number, depth: number): unknown {
    const type = this.#unsigned(1)
    if (type === MSGPACK_MAP_TYPE || type === MSGPACK_SET_TYPE) return this.#collection(type, length, depth)
    if (type === TIMESTAMP_TYPE) return dateOf(this.#timeMs(length))
    const data = this.#view(length)
    if (type === UNDEFINED_TYPE && length === 1) return undefined
    if (type === TYPED_ARRAY_TYPE && data[0] === 1) return new Uint8Array(data.subarray(1))
    if (type === BIGINT_TYPE && length > 0) return BigInt.asIntN(8 * length, BigInt(`0x${hexDigitsOf(data)}`))
    throw invalid(`the extension type ${type} is not supported`)
  }

  #collection(type: number, length: number, depth: number): unknown {
    const token = this.#bytes[this.#at] ?? 0
    if (token >> 4 !== 9 && token !== 0xdc && token !== 0xdd) throw invalid('a Map or Set must hold an array')
    const entries = this.valueUpTo(this.#at + length, depth) as [unknown, unknown][]
    if (type === MSGPACK_MAP_TYPE && !entries.every((entry) => Array.isArray(entry) && entry.length === 2))
      throw invalid('a Map must hold pairs')
    if (this.#options.collectionsAsArrays) return entries
    return type === MSGPACK_MAP_TYPE ? new Map(entries) : new Set(entries)
  }

  #timeMs(length: number): number {
    if (length === 4) return 1_000 * this.#unsigned(4)
    if (length !== 8 && length !== 12) throw invalid('a timestamp must have 4, 8 or 12 bytes')
    // Nanoseconds and seconds take 30 and 34 bits, or else 32 and 64.
    const head = this.#unsigned(4)
    const nanoseconds = length === 8 ? head >>> 2 : head
    const seconds = (length === 8 ? head & 3 : this.#signed(4)) * 2 ** 32 + this.#unsigned(4)
    return 1_000 * seconds + Math.floor(nanoseconds / 1e6)
  }

  #string(length: number): string {
    const bytes = this.#bytes
    const start = this.#skip(length)
    const end = start + length
    if (length <= SHORT_STRING_BYTES_MAX) {
      let ascii = ''
      for (let at = start; at < end && bytes[at]! < 0x80; at++) ascii += String.fromCharCode(bytes[at]!)
      if (ascii.length === length) return ascii
    }
    return utf8.decode(bytes.subarray(start, end))
  }

  #binary(length: number): unknown {
    const view = this.#view(length)
    return this.#options.toBinary?.(view) ?? view
  }

  #int64(integer: bigint): unknown {
    return this.#options.toInt64?.(integer) ?? integer
  }

  #signed(width: number): number {
    return this.#number(width).getInt32(0) >> (32 - 8 * width)
  }

  #unsigned(width: number): number {
    return this.#number(width).getUint32(0) >>> (32 - 8 * width)
  }

  #number(width: number): DataView {
    const start = this.#skip(width)
    for (let i = 0; i < width; i++) scratch.setUint8(i, this.#bytes[start + i]!)
    return scratch
  }

  #view(length: number): Uint8Array {
    return this.#bytes.subarray(this.#skip(length), this.#at)
  }

  /** Returns the offset of the first skipped byte. */
  #skip(length: number): number {
    const start = this.#at
    this.#at += length
    if (this.#at > this.#bytes.length) throw invalid('the value is truncated')
    return start
  }
}

function nameOf(key: unknown): string {
  if (typeof key === 'string') return key === '__proto__' ? '__proto_' : key
  if (typeof key === 'object' && key !== null) throw invalid('the key of a map must not be an object')
  return typeof key === 'bigint' ? bigintText(key) : String(key)
}

/** Uses hex beyond 4,096 bits, because the decimal digits of a megabyte take seconds to compute. */
export function bigintText(integer: bigint): string {
  if (BigInt.asIntN(4_096, integer) === integer) return String(integer)
  return integer < 0 ? `-0x${(-integer).toString(16)}` : `0x${integer.toString(16)}`
}

export function hexDigitsOf(bytes: Uint8Array): string {
  const digits = new Uint8Array(2 * bytes.length)
  for (let i = 0; i < digits.length; i++)
    digits[i] = '0123456789abcdef'.charCodeAt(i % 2 === 0 ? bytes[i >> 1]! >> 4 : bytes[i >> 1]! & 15)
  return utf8.decode(digits)
}

function invalid(reason: string): TypeError {
  return new TypeError(`Invalid MessagePack: ${reason}`)
}
