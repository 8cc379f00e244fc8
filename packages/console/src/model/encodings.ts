/** Reads the library's encodings `tuple` and `msgpack`, whose own code needs Node.js. */
import { decodedToJson, tryShowTuple } from '@cordillera/base'
import { addExtension, Unpackr } from 'msgpackr/index-no-eval'
import { type Bytes, showText, toArray } from './bytes.js'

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
  const text = tryShowTuple(key)
  return text && showText(text)
}
