import type { Key } from '@cordillera/base'
import { type ScanEntry, withExpiryMs } from '@cordillera/ranges'
import { decodeError, readableKey } from '../encodings/decode-errors.js'
import { decodeKey, decodeValue, type Encoding } from '../encodings/formats.js'
import { LevelError } from '../level-error.js'

/** The method that has opened an iterator, which decides what its items are. */
export type IteratorMethod = 'iterator' | 'keys' | 'values' | 'entries'

export interface ItemFormat {
  readonly method: IteratorMethod
  /** The prefixes of the keyspace and the sublevel. */
  readonly prefix: Key
  readonly keys: boolean
  readonly values: boolean
  readonly keyEncoding: Encoding
  readonly valueEncoding: Encoding
}

/** Returns an entry as the application sees it. Throws `LEVEL_DECODE_ERROR`. */
export function decodeItem(entry: ScanEntry, format: ItemFormat): unknown {
  const key = format.keys ? keyIn(entry, format) : undefined
  const value = format.values ? valueIn(entry, format) : undefined
  switch (format.method) {
    case 'iterator':
      return [key, value]
    case 'keys':
      return key
    case 'values':
      return value
    case 'entries':
      return withExpiryMs({ key, value, version: entry.version }, entry.expiresAt)
  }
}

function keyIn({ key }: ScanEntry, { keyEncoding, prefix }: ItemFormat): unknown {
  try {
    return decodeKey(key, prefix.length, keyEncoding)
  } catch (cause) {
    throw new LevelError('LEVEL_DECODE_ERROR', 'Iterator could not decode data', cause)
  }
}

function valueIn(entry: ScanEntry, format: ItemFormat): unknown {
  const { valueEncoding } = format
  try {
    return entry.text === undefined ? decodeValue(entry.value, valueEncoding) : valueEncoding.decode(entry.text)
  } catch (cause) {
    throw decodeError(readableKey(entry.key, format.prefix.length, format.keyEncoding), cause)
  }
}
