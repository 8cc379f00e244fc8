import { asBuffer, CordilleraError, readMsgpack } from '@cordillera/base'
import { type Options, Packr, Unpackr } from 'msgpackr/index-no-eval'
import { malformed } from './record.js'

/**
 * The bodies of RPCs, as MessagePack. They hold JSON values and bytes. Maps decode to plain
 * objects, and `undefined` properties are omitted.
 *
 * msgpackr trusts declared lengths and runs extensions, so we validate the bytes first. Decoding
 * then builds only plain data. A client's body goes to `readMsgpack`, which is slower, but allocates
 * in proportion to the input even if the names in its maps are numbers.
 */
export const BODY_BYTES_MAX = 8 * 1024 * 1024
/** The decoder is recursive, so a hostile body could otherwise overflow the stack. */
export const BODY_DEPTH_MAX = 32

/** `skipValues` is not in the type declarations of msgpackr 2. */
const packing: Options & { readonly skipValues: readonly unknown[] } = {
  useRecords: false,
  variableMapSize: true,
  encodeUndefinedAsNil: true,
  skipValues: [undefined],
}
const packr = new Packr(packing)
const unpackr = new Unpackr({ useRecords: false, mapsAsObjects: true, int64AsType: 'number' })

/** Throws `BAD_REQUEST` unless the body is plain data within the limits. */
export function encodeBody(body: unknown): Uint8Array {
  try {
    const bytes = packr.pack(body)
    checkBody(bytes)
    return bytes
  } catch (cause) {
    throw new CordilleraError('BAD_REQUEST', { detail: 'the body is not plain data within the limits', cause })
  }
}

/** Throws `CORRUPT`. Byte strings are views of the input. Set `clientItemsMax` for a client. */
export function decodeBody(bytes: Uint8Array, clientItemsMax?: number): unknown {
  checkBody(bytes, clientItemsMax)
  try {
    return clientItemsMax === undefined ? unpackr.unpack(bytes) : readMsgpack(bytes, { toInt64: Number })
  } catch (cause) {
    throw new CordilleraError('CORRUPT', { detail: 'malformed body', cause })
  }
}

/** An item of one byte can decode to an object of a hundred, so items have their own limit. */
let itemsLeft = 0

function checkBody(bytes: Uint8Array, itemsMax = BODY_BYTES_MAX): void {
  itemsLeft = itemsMax
  if (bytes.length > BODY_BYTES_MAX) throw malformed('body is too large')
  const end = skipValue(asBuffer(bytes), 0, 0)
  if (end !== bytes.length) throw malformed('trailing bytes after the body')
}

/** Returns the offset after the value. */
function skipValue(bytes: Buffer, at: number, depth: number): number {
  if (at >= bytes.length) throw malformed('truncated body')
  const token = bytes[at]!
  if (token <= 0x7f || token >= 0xe0) return at + 1
  if (token <= 0x8f) return skipItems(bytes, at + 1, (token & 0x0f) * 2, depth, true)
  if (token <= 0x9f) return skipItems(bytes, at + 1, token & 0x0f, depth, false)
  if (token <= 0xbf) return skipBytes(bytes, at + 1, token & 0x1f)
  if (token === 0xc0 || token === 0xc2 || token === 0xc3) return at + 1 // nil, false, true
  // Floats and integers. The two low bits select a width of 1, 2, 4 or 8 bytes.
  if (token >= 0xca && token <= 0xd3) return skipBytes(bytes, at + 1, 1 << (token & 3))
  switch (token) {
    case 0xc4: // bytes, strings
    case 0xd9:
      return skipBytes(bytes, at + 2, lengthAt(bytes, at + 1, 1))
    case 0xc5:
    case 0xda:
      return skipBytes(bytes, at + 3, lengthAt(bytes, at + 1, 2))
    case 0xc6:
    case 0xdb:
      return skipBytes(bytes, at + 5, lengthAt(bytes, at + 1, 4))
    case 0xdc: // arrays
      return skipItems(bytes, at + 3, lengthAt(bytes, at + 1, 2), depth, false)
    case 0xdd:
      return skipItems(bytes, at + 5, lengthAt(bytes, at + 1, 4), depth, false)
    case 0xde: // maps
      return skipItems(bytes, at + 3, lengthAt(bytes, at + 1, 2) * 2, depth, true)
    case 0xdf:
      return skipItems(bytes, at + 5, lengthAt(bytes, at + 1, 4) * 2, depth, true)
    default:
      throw malformed('unsupported type in the body')
  }
}

function skipItems(bytes: Buffer, start: number, count: number, depth: number, isMap: boolean): number {
  if (depth >= BODY_DEPTH_MAX) throw malformed('body is nested too deeply')
  if (count > bytes.length - start) throw malformed('body has more items than bytes')
  itemsLeft -= count
  if (itemsLeft < 0) throw malformed('body has too many items')
  let at = start
  for (let i = 0; i < count; i++) {
    if (isMap && i % 2 === 0 && !isStringOrInteger(bytes[at])) throw malformed('invalid map key in the body')
    at = skipValue(bytes, at, depth + 1)
  }
  return at
}

function isStringOrInteger(token: number | undefined): boolean {
  if (token === undefined) return false
  const isString = (token >= 0xa0 && token <= 0xbf) || (token >= 0xd9 && token <= 0xdb)
  return isString || token <= 0x7f || token >= 0xe0 || (token >= 0xcc && token <= 0xd3)
}

function skipBytes(bytes: Buffer, at: number, length: number): number {
  if (length > bytes.length - at) throw malformed('truncated body')
  return at + length
}

function lengthAt(bytes: Buffer, at: number, width: 1 | 2 | 4): number {
  if (at + width > bytes.length) throw malformed('truncated body')
  return bytes.readUIntBE(at, width)
}
