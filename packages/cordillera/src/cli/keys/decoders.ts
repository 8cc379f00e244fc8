/** Loaded only for `--decode`, because the library's encodings would slow every command down. */
import { CordilleraError, decodedToJson, type Key, tryShowTuple } from '@cordillera/base'
import { decodeTuple, MSGPACK } from '@cordillera/database'

/** Returns undefined if the key is not a tuple. */
export function tryTupleText(key: Key): string | undefined {
  return tryShowTuple(key, (bytes) => attempt(() => decodeTuple(Buffer.from(bytes, 'latin1'))))
}

/** Returns JSON, or undefined if the value is not MessagePack. */
export function tryMsgpackJson(value: Buffer): string | undefined {
  return attempt(() => decodedToJson(MSGPACK.decode(value)))
}

/** Throws BAD_ENCODING if the value is not MessagePack. */
export function msgpackJson(value: Buffer): string {
  const json = tryMsgpackJson(value)
  if (json !== undefined) return json
  throw new CordilleraError('BAD_ENCODING', { detail: 'the value is not MessagePack; leave out --decode' })
}

function attempt<T>(decode: () => T): T | undefined {
  try {
    return decode()
  } catch {
    return undefined
  }
}
