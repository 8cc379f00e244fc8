/**
 * Reads the compound keys of the encoding `'tuple'`. The console uses it too, so it has no
 * `Buffer`.
 */
import type { Key } from './key.js'
import { tryUtf8Text } from './key-spelling.js'

/** The type codes of FoundationDB's tuple layer that the encoding writes. */
const NULL = 0x00
const BYTES = 0x01
const STRING = 0x02
const DOUBLE = 0x21
const FALSE = 0x26
const TRUE = 0x27

const DOUBLE_BYTES = 8
const scratch = new DataView(new ArrayBuffer(DOUBLE_BYTES))

/**
 * Returns the parts from the byte at `start` on, or undefined unless the encoding writes exactly
 * these bytes.
 */
export function tryReadTuple(key: Key, start: number, toBinary: (bytes: Key) => Uint8Array): unknown[] | undefined {
  const parts: unknown[] = []
  for (let at = start; at < key.length;) {
    const code = key.charCodeAt(at++)
    let part: unknown
    if (code === NULL) part = null
    else if (code === FALSE || code === TRUE) part = code === TRUE
    else if (code === DOUBLE) {
      part = tryReadDouble(key, at)
      at += DOUBLE_BYTES
    } else if (code === BYTES || code === STRING) {
      // The part ends with a zero byte, and a zero within it is followed by 0xff.
      let end = at
      let bits = 0
      for (; end < key.length; end++) {
        const byte = key.charCodeAt(end)
        if (byte === 0 && (end + 1 === key.length || key.charCodeAt(end + 1) !== 0xff)) break
        bits |= byte
      }
      if (end === key.length) return undefined
      const isAscii = bits < 0x80
      const content = isAscii ? key.slice(at, end) : key.slice(at, end).replaceAll('\x00\xff', '\x00')
      part = code === BYTES ? toBinary(content) : isAscii ? content : tryUtf8Text(content)
      at = end + 1
    }
    if (part === undefined) return undefined
    parts.push(part)
  }
  return parts
}

/**
 * To sort by value, a positive number has its sign bit flipped, and a negative one all its bits.
 */
function tryReadDouble(key: Key, at: number): number | undefined {
  if (at + DOUBLE_BYTES > key.length) return undefined
  const isNegative = key.charCodeAt(at) < 0x80
  for (let i = 0; i < DOUBLE_BYTES; i++)
    scratch.setUint8(i, key.charCodeAt(at + i) ^ (isNegative ? 0xff : i === 0 ? 0x80 : 0))
  const number = scratch.getFloat64(0)
  return Number.isNaN(number) || Object.is(number, -0) ? undefined : number
}
