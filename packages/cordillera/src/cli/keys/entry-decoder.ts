import { CordilleraError, listOf, oneOf, tryShowMsgpack, tryShowTuple } from '@cordillera/base'
import { invalidConfig } from '@cordillera/runtime'
import type { CommandFlags } from '../command-context.js'
import { parseFlag } from '../flag-values.js'
import { bytesFromApi } from './key-arguments.js'

export const NOT_MSGPACK = 'Some values are not MessagePack or are too large, so they are shown as they are stored\n'

interface ApiEntry {
  readonly key: string
  readonly value?: string
  readonly encoding?: string
}

/** A member is undefined if the user did not ask for it, or if the bytes have another encoding. */
export interface Decoded {
  readonly decodedKey?: string | undefined
  /** Only for `JSON.stringify`. It holds text, because a page of objects could fill the heap. */
  readonly decodedValue?: unknown
}

/** Reads `--decode` of a scan or watch. Throws CONFIG_INVALID. */
export function entryDecoderOf({ decode, values }: CommandFlags) {
  const names = parseFlag('--decode', decode, listOf(oneOf(['tuple', 'msgpack']))) ?? []
  if (names.includes('msgpack') && values === false)
    throw invalidConfig('--decode msgpack needs the values; leave out --no-values')
  const tuples = names.includes('tuple')
  const msgpack = names.includes('msgpack') ? tryShowMsgpack : undefined
  return {
    tuples,
    decode<Entry extends ApiEntry>(entry: Entry): Entry & Decoded {
      const { key, value, encoding } = entry
      const json = value === undefined ? undefined : msgpack?.(Buffer.from(value, encoding as BufferEncoding))
      const decodedKey = tuples ? tryShowTuple(bytesFromApi(key, encoding)) : undefined
      return { ...entry, decodedKey, decodedValue: json && { toJSON: () => JSON.parse(json) } }
    },
    hasFailed: ({ value, decodedValue }: ApiEntry & Decoded): boolean =>
      msgpack !== undefined && value !== undefined && decodedValue === undefined,
  }
}

/** Returns the value as JSON, or throws BAD_ENCODING. */
export function msgpackJson(value: Uint8Array): string {
  const json = tryShowMsgpack(value)
  if (json !== undefined) return json
  const detail = 'the value is not MessagePack, or has over a million items; leave out --decode'
  throw new CordilleraError('BAD_ENCODING', { detail })
}
