/** Reads the library's encodings `tuple` and `msgpack`, whose own code needs Node.js. */
import { tryShowMsgpack, tryShowTuple } from '@cordillera/base'
import { type Bytes, showText, toArray } from './bytes.js'

/** Returns JSON, or undefined if the value is not MessagePack. */
export function tryMsgpackJson(value: Bytes): string | undefined {
  return tryShowMsgpack(toArray(value))
}

/** Returns undefined if the key is not a tuple. */
export function tryTupleText(key: Bytes): string | undefined {
  const text = tryShowTuple(key)
  return text && showText(text)
}
