import { isPromise, type Key, keyFromText } from '@cordillera/base'
import type { VersionedValue } from '@cordillera/ranges'
import { decodeError } from './decode-errors.js'
import { decodeValue, type Encoding, type Encodings, type Formatted, requireKey } from './formats.js'

/** A database's `CallSequencer.readPlain`, for an encoded key and the prefix of its sublevel. */
export const READ_PLAIN = Symbol('read plain')

type Found = VersionedValue | undefined

export interface PlainReads {
  [READ_PLAIN](key: Formatted, within: Key): Found | Promise<Found>
}

/**
 * Serves `get` and `has` without options, on a database or sublevel that is open. It makes one
 * promise, where `abstract-level` makes several for the database and for each sublevel on the way.
 */
export class PlainReader {
  readonly #root: PlainReads
  readonly #prefix: Key
  readonly #keyEncoding: Encoding
  readonly #valueEncoding: Encoding

  constructor(level: Encodings, root: PlainReads) {
    this.#root = root
    this.#prefix = keyFromText(level.prefix ?? '')
    this.#keyEncoding = level.keyEncoding()
    this.#valueEncoding = level.valueEncoding()
  }

  read(key: unknown, wants: 'value' | 'presence'): Promise<unknown> {
    try {
      requireKey(key)
      const found = this.#root[READ_PLAIN](this.#keyEncoding.encode(key), this.#prefix)
      return isPromise(found) ? this.#await(key, found, wants) : Promise.resolve(this.#resultOf(key, found, wants))
    } catch (error) {
      return Promise.reject(error)
    }
  }

  async #await(key: unknown, reading: Promise<Found>, wants: 'value' | 'presence'): Promise<unknown> {
    return this.#resultOf(key, await reading, wants)
  }

  #resultOf(key: unknown, found: Found, wants: 'value' | 'presence'): unknown {
    if (wants === 'presence') return found !== undefined
    try {
      return found && decodeValue(found.value, this.#valueEncoding)
    } catch (cause) {
      throw decodeError(key, cause)
    }
  }
}
