import { Buffer } from 'node:buffer'
import { badRequest, type Key, keyFromBytes, keyToBytes, tryReadTuple, unpooledCopy } from '@cordillera/base'
import { pack, type TupleItem } from 'fdb-tuple'
import { refuseOversized } from './oversized-data.js'

/**
 * A part of a key in the encoding `'tuple'`. Parts of different types sort in this order: `null`,
 * buffers, strings, numbers, booleans.
 */
export type TuplePart = null | Buffer | string | number | boolean

/**
 * The encoding `'tuple'`. Applications store these bytes, so the format must not change. See
 * decision 0010. Level also finds an encoding by the part of its name before the `+`, and the rest
 * tells ours from an application's own `'tuple'`.
 */
export const TUPLE = { name: 'tuple+buffer', format: 'buffer', encode: encodeTuple, decode: decodeTuple } as const

/** An error shows at most this many of the bytes that it could not decode. */
const SHOWN_BYTES_MAX = 128
/** A number with its type code. */
const DOUBLE_BYTES = 9

/**
 * Returns the bytes of a compound key in the tuple layer of FoundationDB. Throws `BAD_REQUEST` if
 * `parts` is not an array, or if a part would not come back as it is. Only `-0` is stored as `0`.
 */
export function encodeTuple(parts: readonly TuplePart[]): Buffer {
  if (!Array.isArray(parts)) throw badRequest(`a tuple must be an array of parts, not ${describe(parts)}`)
  let bytesMin = 0
  // Unlike `map`, this visits the holes of an array.
  const items = Array.from(parts, (part, index) => {
    const item = itemOf(part, index)
    if (typeof part === 'string' || Buffer.isBuffer(part)) bytesMin += part.length
    bytesMin += typeof part === 'number' ? DOUBLE_BYTES : 1
    refuseOversized(bytesMin)
    return item
  })
  return pack(items)
}

/** Returns the parts of a compound key. Throws unless `encodeTuple` gives exactly these bytes. */
export function decodeTuple(bytes: Uint8Array): TuplePart[] {
  return decodeTupleKey(keyFromBytes(bytes), 0)
}

/** Like {@link decodeTuple}, for the bytes of a stored key from `start` on. */
export function decodeTupleKey(key: Key, start: number): TuplePart[] {
  // The library would also read truncated parts, invalid UTF-8, and types that we never write.
  const parts = tryReadTuple(key, start, toBuffer)
  if (parts !== undefined) return parts as TuplePart[]
  const shown = Buffer.from(key.slice(start, start + SHOWN_BYTES_MAX), 'latin1').toString('hex')
  const rest = key.length - start > SHOWN_BYTES_MAX ? '...' : ''
  throw new TypeError(`The bytes 0x${shown}${rest} were not written with the tuple encoding`)
}

function toBuffer(bytes: Key): Buffer {
  return unpooledCopy(keyToBytes(bytes))
}

function itemOf(part: unknown, index: number): TupleItem {
  if (part === null || typeof part === 'boolean' || Buffer.isBuffer(part)) return part
  // The library would store whole numbers as integers, which sort before all fractions.
  if (typeof part === 'number' && !Number.isNaN(part)) return { type: 'double', value: part === 0 ? 0 : part }
  if (typeof part !== 'string')
    throw cannotStore(index, `is ${describe(part)}; use a string, a number, a boolean, a Buffer or null`)
  // UTF-8 would replace it, so different strings would become the same key.
  if (!part.isWellFormed()) throw cannotStore(index, 'has half of a surrogate pair; use toWellFormed()')
  return part
}

function cannotStore(index: number, reason: string): Error {
  return badRequest(`the part at index ${index} of the tuple ${reason}`)
}

function describe(value: unknown): string {
  if (value === undefined || value === null || Number.isNaN(value)) return String(value)
  if (typeof value !== 'object') return `a ${typeof value}`
  return `an object of type ${Object.prototype.toString.call(value).slice('[object '.length, -1)}`
}
