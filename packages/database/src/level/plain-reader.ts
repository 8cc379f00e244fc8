import { isPromise, type Key, keyFromText } from '@cordillera/base'
import type { VersionedValue } from '@cordillera/ranges'
import { decodeError } from '../encodings/decode-errors.js'
import { decodeValue, type Encoding, type Encodings, type Formatted, requireKey } from '../encodings/formats.js'

/** A database's `CallSequencer.readPlain`, for an encoded key and the prefix of its sublevel. */
export const READ_PLAIN = Symbol('read plain')

type Found = VersionedValue | undefined

export interface PlainReads {
  [READ_PLAIN](key: Formatted, within: Key): Found | Promise<Found>
}

interface EncodingOptions {
  readonly keyEncoding?: unknown
  readonly valueEncoding?: unknown
}

/** True if {@link PlainReader} can honour these options, which need no other check. */
export function hasOnlyEncodings(options: unknown): boolean {
  if (options === undefined) return true
  if (options === null || Object.getPrototypeOf(options) !== Object.prototype) return false
  for (const name in options) if (name !== 'keyEncoding' && name !== 'valueEncoding') return false
  return true
}

/**
 * Serves `get` and `has` with no options but encodings, on a database or sublevel that is open. It
 * makes one promise, where `abstract-level` makes several for the database and for each sublevel.
 */
export class PlainReader {
  readonly #level: Encodings
  readonly #root: PlainReads
  readonly #prefix: Key
  readonly #keyEncoding: Encoding
  readonly #valueEncoding: Encoding

  constructor(level: Encodings, root: PlainReads) {
    this.#level = level
    this.#root = root
    this.#prefix = keyFromText(level.prefix ?? '')
    this.#keyEncoding = level.keyEncoding()
    this.#valueEncoding = level.valueEncoding()
  }

  read(key: unknown, wants: 'value' | 'presence', options: EncodingOptions | undefined): Promise<unknown> {
    try {
      requireKey(key)
      const keyEncoding = options === undefined ? this.#keyEncoding : this.#level.keyEncoding(options.keyEncoding)
      const encoding = wants === 'value' ? this.#valueEncodingIn(options) : undefined
      const found = this.#root[READ_PLAIN](keyEncoding.encode(key), this.#prefix)
      return isPromise(found) ? laterResultOf(key, found, encoding) : Promise.resolve(resultOf(key, found, encoding))
    } catch (error) {
      return Promise.reject(error)
    }
  }

  #valueEncodingIn(options: EncodingOptions | undefined): Encoding {
    return options === undefined ? this.#valueEncoding : this.#level.valueEncoding(options.valueEncoding)
  }
}

async function laterResultOf(key: unknown, reading: Promise<Found>, encoding: Encoding | undefined): Promise<unknown> {
  return resultOf(key, await reading, encoding)
}

/** Without an encoding, the result is whether the key has a value. */
function resultOf(key: unknown, found: Found, encoding: Encoding | undefined): unknown {
  if (encoding === undefined) return found !== undefined
  try {
    return found && decodeValue(found.value, encoding)
  } catch (cause) {
    throw decodeError(key, cause)
  }
}
