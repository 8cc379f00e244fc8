import { badRequest, type Key, keyAfter, prefixEnd } from '@cordillera/base'
import type { Span } from '@cordillera/ranges'
import type { WatchEvent, WatchPlan } from '@cordillera/router'
import type { AbstractIteratorOptions } from 'abstract-level'
import { describeKey, readableKey } from '../encodings/decode-errors.js'
import {
  boundOf,
  type Encoding,
  type Encodings,
  encodePrefix,
  type Format,
  type Formatted,
  formatKey,
  formatValue,
  requireKey,
} from '../encodings/formats.js'
import { LevelError } from '../level-error.js'
import { checkWholeNumber, type KeyBounds, type KeyPrefix, type SublevelOf } from '../options/read-options.js'
import { BOUND_NAMES, checkBounds } from '../options/unset-bounds.js'

type FromIterators = 'values' | 'signal' | 'keyEncoding' | 'valueEncoding'

/**
 * Selects one key, a prefix or a range. By default, all keys. `gt`, `gte`, `lt`, `lte`, `values`,
 * `signal` and the encodings work as for iterators.
 */
interface Selection<K, V> extends Pick<AbstractIteratorOptions<K, V>, FromIterators>, KeyBounds<K>, KeyPrefix<K> {
  /** Only this key. An `undefined` fails with `BAD_REQUEST`, as does a `prefix` or bound beside it. */
  readonly key?: K
  /** Use the keys and encodings of this sublevel. */
  readonly sublevel?: SublevelOf<K, V> | null | undefined
  /** Report the version after this many milliseconds without a change. By default never. */
  readonly progressMs?: number | undefined
  /**
   * Skip an entry that cannot be decoded, and call this with its `LEVEL_DECODE_ERROR` and its key
   * as bytes. A mirror drops the entry. By default, or if this throws, the watch or mirror ends.
   */
  readonly onDecodeError?: ((error: Error, key: Uint8Array) => void) | undefined
}

export interface WatchOptions<K, V> extends Selection<K, V> {
  /** Yield the changes after this version. By default, those from now on. */
  readonly since?: number | undefined
  /**
   * Begin with the existing entries. With `since`, only if the watch cannot resume from that
   * version. Defaults to false.
   */
  readonly initial?: boolean | undefined
}

export interface MirrorOptions<K, V> extends Selection<K, V> {
  /**
   * The mirror fails with `OVERLOADED` if its encoded keys and values exceed this many bytes.
   * Defaults to 256 MiB.
   */
  readonly maxBytes?: number | undefined
}

/** Translates between the application's keys and values, and those of the router's watches. */
export class WatchCodec<K, V> {
  readonly plan: WatchPlan
  readonly #keyspacePrefix: Key
  readonly #sublevelPrefix: Key
  readonly #keys: Encoding<K>
  readonly #values: Encoding<V>
  readonly #onDecodeError: Selection<K, V>['onDecodeError']

  constructor(level: Encodings, keyspacePrefix: Key, options: WatchOptions<K, V>) {
    if (options.onDecodeError !== undefined && typeof options.onDecodeError !== 'function')
      throw badRequest('onDecodeError must be a function')
    this.#onDecodeError = options.onDecodeError
    this.#keyspacePrefix = keyspacePrefix
    this.#sublevelPrefix = boundOf('', level.prefix ?? '')
    this.#keys = level.keyEncoding(options.keyEncoding)
    this.#values = level.valueEncoding(options.valueEncoding)
    const { start, end } = this.#spanOf(checkBounds(level, options))
    if (end !== null && start >= end)
      throw badRequest('the bounds select no keys; the lower one must be below the upper one')
    this.plan = {
      prefixes: [keyspacePrefix],
      start,
      end,
      values: checkBoolean('values', options.values) ?? true,
      since: checkWholeNumber('since', options.since, 0),
      initial: checkBoolean('initial', options.initial),
      progressMs: checkWholeNumber('progressMs', options.progressMs, 1),
    }
  }

  storedKey(key: K): Key {
    return this.#keyspacePrefix + this.#encode(key)
  }

  /** Returns undefined if the event cannot be decoded, and `onDecodeError` has skipped it. */
  tryDecode(event: WatchEvent): { key: K; value?: V } | undefined {
    try {
      const key = this.#decode(event.key, this.#keys, this.#ownKey(event.key, this.#keys.format))
      if (event.type !== 'put' || !this.plan.values) return { key }
      return { key, value: this.#decode(event.key, this.#values, formatValue(event.value, this.#values.format)) }
    } catch (error) {
      if (this.#onDecodeError === undefined) throw error
      this.#onDecodeError(error as Error, this.#ownKey(event.key, 'buffer') as Uint8Array)
      return undefined
    }
  }

  #ownKey(stored: Key, format: Format): Formatted {
    return formatKey(stored, this.#keyspacePrefix.length + this.#sublevelPrefix.length, format)
  }

  #decode<T>(stored: Key, encoding: Encoding<T>, data: Formatted): T {
    try {
      return encoding.decode(data)
    } catch (cause) {
      const prefixLength = this.#keyspacePrefix.length + this.#sublevelPrefix.length
      const key = describeKey(readableKey(stored, prefixLength, this.#keys))
      const message = `Could not decode the entry ${key}. Check the encodings, or skip it with onDecodeError`
      throw new LevelError('LEVEL_DECODE_ERROR', message, cause)
    }
  }

  #encode(key: K): Key {
    requireKey(key)
    return boundOf(this.#sublevelPrefix, this.#keys.encode(key))
  }

  #spanOf(options: Selection<K, V>): Span {
    const { prefix } = options
    const key = options.key === undefined ? undefined : this.#encode(options.key)
    const [gt, gte, lt, lte] = BOUND_NAMES.map((name) =>
      name in options ? boundOf(this.#sublevelPrefix, this.#keys.encode(options[name] as K)) : undefined,
    )
    if (key !== undefined) {
      if ((prefix ?? gt ?? gte ?? lt ?? lte) === undefined) return { start: key, end: keyAfter(key) }
      throw badRequest('key cannot be combined with prefix, gt, gte, lt or lte')
    }
    const { start: first, end: after } =
      prefix === undefined
        ? { start: this.#sublevelPrefix, end: prefixEnd(this.#sublevelPrefix) ?? null }
        : encodePrefix(this.#sublevelPrefix, this.#keys, prefix as K)
    const start = gte ?? (gt === undefined ? first : keyAfter(gt))
    const end = lte === undefined ? (lt ?? null) : keyAfter(lte)
    return { start: start > first ? start : first, end: end === null || (after !== null && after < end) ? after : end }
  }
}

function checkBoolean(name: string, value: unknown): boolean | undefined {
  if (value === undefined || typeof value === 'boolean') return value
  throw badRequest(`${name} must be true or false`)
}
