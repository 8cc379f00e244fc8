/** Reads the library's encodings `tuple` and `msgpack`, whose own code needs Node.js. */
import { type KeySyntax, tryShowMsgpack } from '@cordillera/base'
import { type Bytes, toArray } from './bytes.js'

/** Returns JSON, or undefined if the value is not MessagePack. */
export function tryMsgpackJson(value: Bytes): string | undefined {
  return tryShowMsgpack(toArray(value))
}

/** How a page reads the key in its filter. */
export const syntaxOf = (params: URLSearchParams): KeySyntax => (params.get('syntax') === 'tuple' ? 'tuple' : 'escaped')
