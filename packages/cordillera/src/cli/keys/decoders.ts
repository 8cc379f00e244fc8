/** Loaded only for `--decode`, because the library's encodings would slow every command down. */
import { CordilleraError, decodedToJson } from '@cordillera/base'
import { MSGPACK } from '@cordillera/database'

/** Returns JSON, or undefined if the value is not MessagePack. */
export function tryMsgpackJson(value: Buffer): string | undefined {
  try {
    return decodedToJson(MSGPACK.decode(value))
  } catch {
    return undefined
  }
}

/** Throws BAD_ENCODING if the value is not MessagePack. */
export function msgpackJson(value: Buffer): string {
  const json = tryMsgpackJson(value)
  if (json !== undefined) return json
  throw new CordilleraError('BAD_ENCODING', { detail: 'the value is not MessagePack; leave out --decode' })
}
