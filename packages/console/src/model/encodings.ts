/** Reads the library's encodings `tuple` and `msgpack`, whose own code needs Node.js. */
import { decodedToJson, tryShowTuple } from '@cordillera/base'
import { addExtension, Unpackr } from 'msgpackr/index-no-eval'
import { type Bytes, showText, toArray, tryText } from './bytes.js'

const unpackr = new Unpackr({ useRecords: false, mapsAsObjects: true, structuredClone: false })

// A Map and a Set hold an array of their entries. It is unpacked only when the JSON is written,
// because msgpackr copies its whole input for each nested call.
for (const type of [0x4d, 0x53]) addExtension({ type, unpack: (data) => ({ toJSON: () => unpackr.unpack(data) }) })

/** Returns JSON, or undefined if the value is not MessagePack. */
export function tryMsgpackJson(value: Bytes): string | undefined {
  try {
    return decodedToJson(unpackr.unpack(toArray(value)))
  } catch {
    return undefined
  }
}

/** Returns undefined if the key is not a tuple. */
export function tryTupleText(key: Bytes): string | undefined {
  const text = tryShowTuple(key, tryDecodeTuple)
  return text && showText(text)
}

/**
 * One part: null, false or true, a double, or else bytes or a string. Those two end with a zero
 * byte, and a zero within them is followed by 0xff.
 */
// biome-ignore lint/suspicious/noControlCharactersInRegex: these are the tuple layer's type codes
const PART = /[\x00\x26\x27]|\x21.{8}|[\x01\x02](?:[^\x00]|\x00\xff)*\x00/gsy

function tryDecodeTuple(bytes: Bytes): unknown[] | undefined {
  const encoded: Bytes[] = bytes.match(PART) ?? []
  const parts = encoded.map(tryDecodePart)
  return encoded.join('') === bytes && !parts.includes(undefined) ? parts : undefined
}

function tryDecodePart(part: Bytes): unknown {
  if (part.length === 1) return part === '\x00' ? null : part === '\x27'
  if (part[0] === '\x21') return decodeDouble(toArray(part.slice(1)))
  const content = part.slice(1, -1).replaceAll('\x00\xff', '\x00')
  return part[0] === '\x01' ? toArray(content) : tryText(content)
}

/** To sort by value, a positive number has its sign bit flipped, and a negative one all its bits. */
function decodeDouble(bytes: Uint8Array): number {
  const isNegative = bytes[0]! < 0x80
  const restored = bytes.map((byte, i) => byte ^ (isNegative ? 0xff : i === 0 ? 0x80 : 0))
  return new DataView(restored.buffer).getFloat64(0)
}
