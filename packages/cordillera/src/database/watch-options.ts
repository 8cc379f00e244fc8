import { CordilleraError, type Key, keyAfter, prefixEnd } from '@cordillera/base'
import type { Span } from '@cordillera/ranges'
import type { WatchEvent, WatchPlan } from '@cordillera/router'
import type { AbstractIteratorOptions, AbstractSublevel } from 'abstract-level'
import { boundOf, type Format, type Formatted, formatKey, formatValue } from './formats.js'
import { LevelError } from './level-error.js'
import { checkWholeNumber } from './read-options.js'

const BOUNDS = ['gt', 'gte', 'lt', 'lte'] as const
const FROM_ITERATORS = [...BOUNDS, 'values', 'signal', 'keyEncoding', 'valueEncoding'] as const

/** Selects one key, a prefix or a range. By default, all keys. */
interface Selection<K, V> extends Pick<AbstractIteratorOptions<K, V>, (typeof FROM_ITERATORS)[number]> {
  readonly key?: K | undefined
  /** Compared after encoding. */
  readonly prefix?: K | undefined
  /** Use the keys and encodings of this sublevel. */
  // biome-ignore lint/suspicious/noExplicitAny: the parent may be a database or another sublevel.
  readonly sublevel?: AbstractSublevel<any, Formatted, K, V> | null | undefined
  /** Report the version after this many milliseconds without a change. By default never. */
  readonly progressMs?: number | undefined
}

export interface WatchOptions<K, V> extends Selection<K, V> {
  /** Yield the changes after this version. By default, those from now on. */
  readonly since?: number | undefined
  /** Begin with the existing entries. With `since`, only if that is too old to resume from. */
  readonly initial?: boolean | undefined
}

export interface MirrorOptions<K, V> extends Selection<K, V> {
  /** The mirror fails with `OVERLOADED` if its keys and values exceed this. Default: 256 MiB. */
  readonly maxBytes?: number | undefined
}

const SELECTION = ['key', 'prefix', ...FROM_ITERATORS, 'sublevel', 'progressMs']
export const WATCH_OPTIONS = [...SELECTION, 'since', 'initial']
export const MIRROR_OPTIONS = [...SELECTION, 'maxBytes']

/** An ignored option could silently select other keys or lose changes. */
export function checkOptionNames(options: object, known: readonly string[]): void {
  if (typeof options !== 'object') throw badRequest("the options must be an object, such as { key: 'a' }")
  for (const [name, value] of Object.entries(options)) {
    if (value !== undefined && !known.includes(name))
      throw badRequest(`unknown option "${name}"; use ${known.join(', ')}`)
  }
}

interface Encoding<T> {
  readonly format: Format
  encode(data: T): Formatted
  decode(data: Formatted): T
}

/** A database or a sublevel. */
interface Encodings {
  keyEncoding(encoding: never): unknown
  valueEncoding(encoding: never): unknown
}

/** Translates between the application's keys and values, and those of the router's watches. */
export class WatchCodec<K, V> {
  readonly plan: WatchPlan
  readonly #keyspacePrefix: Key
  readonly #sublevelPrefix: Key
  readonly #keys: Encoding<K>
  readonly #values: Encoding<V>

  constructor(db: Encodings, keyspacePrefix: Key, options: WatchOptions<K, V>) {
    if (options.signal && !options.signal.addEventListener) throw badRequest('signal must be an AbortSignal')
    const level: Encodings = options.sublevel ?? db
    this.#keyspacePrefix = keyspacePrefix
    this.#sublevelPrefix = boundOf('', options.sublevel?.prefix ?? '')
    this.#keys = level.keyEncoding(options.keyEncoding as never) as Encoding<K>
    this.#values = level.valueEncoding(options.valueEncoding as never) as Encoding<V>
    const { start, end } = this.#spanOf(options)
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

  key(stored: Key): K {
    return this.#decode(stored, this.#keys, this.#ownKey(stored, this.#keys.format))
  }

  value({ key, value }: WatchEvent): V {
    return this.#decode(key, this.#values, formatValue(value, this.#values.format))
  }

  #ownKey(stored: Key, format: Format): Formatted {
    return formatKey(stored, this.#keyspacePrefix.length + this.#sublevelPrefix.length, format)
  }

  #decode<T>(stored: Key, encoding: Encoding<T>, data: Formatted): T {
    try {
      return encoding.decode(data)
    } catch (cause) {
      const key = JSON.stringify(this.#ownKey(stored, 'utf8'))
      const message = `Could not decode the entry ${key}. Check keyEncoding and valueEncoding`
      throw new LevelError('LEVEL_DECODE_ERROR', message, cause)
    }
  }

  #encode(key: K): Key {
    if (key === null || key === undefined) throw new LevelError('LEVEL_INVALID_KEY', 'Key cannot be null or undefined')
    return boundOf(this.#sublevelPrefix, this.#keys.encode(key))
  }

  #spanOf(options: Selection<K, V>): Span {
    const [key, prefix, gt, gte, lt, lte] = (['key', 'prefix', ...BOUNDS] as const).map((name) =>
      options[name] === undefined ? undefined : this.#encode(options[name]),
    )
    if ([key, prefix, gt ?? gte ?? lt ?? lte].filter((given) => given !== undefined).length > 1) {
      throw badRequest('use either key, or prefix, or the bounds gt, gte, lt and lte')
    }
    if (key !== undefined) return { start: key, end: keyAfter(key) }
    const within = prefix ?? this.#sublevelPrefix
    return {
      start: gte ?? (gt === undefined ? within : keyAfter(gt)),
      end: lte === undefined ? (lt ?? prefixEnd(within) ?? null) : keyAfter(lte),
    }
  }
}

function checkBoolean(name: string, value: unknown): boolean | undefined {
  if (value === undefined || typeof value === 'boolean') return value
  throw badRequest(`${name} must be true or false`)
}

function badRequest(detail: string): CordilleraError {
  return new CordilleraError('BAD_REQUEST', { detail })
}
