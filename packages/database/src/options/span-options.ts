import type { StartEndOptions } from 'classic-level'
import type { Fixed } from '../level/call-types.js'
import { encodePrefix } from '../level/formats.js'
import type { Level } from '../level/guarded-level.js'
import { checkOnlyOptions, OPTIONS } from './call-options.js'
import { ENCODED_PREFIX, type RangeBounds } from './key-span.js'
import type { FirstParts, KeyCallOptions, SublevelOf } from './read-options.js'

/** A key, or the first parts of a compound key. */
export type Bound<K> = Fixed<K | FirstParts<K>>

export interface SpanOptions<K> extends StartEndOptions<K> {
  /** Stop waiting once this is aborted, with `LEVEL_ABORTED`. Work in progress may finish. */
  readonly signal?: AbortSignal | undefined
  /** The keys belong to this sublevel, and have its encoding. */
  readonly sublevel?: KeyCallOptions<K>['sublevel']
}

export interface PrefixOptions<K> extends SpanOptions<K> {
  /** The keys that start with this, as for iterators. */
  readonly prefix: K | FirstParts<K>
}

/** Selects all keys of a sublevel. */
export interface WholeSublevel extends Pick<SpanOptions<unknown>, 'signal'> {
  readonly sublevel: SublevelOf<unknown, unknown>
}

export type SpanArguments<K> =
  | [start: K, end: K, options?: SpanOptions<K> | undefined]
  | [options: PrefixOptions<K> | WholeSublevel]

type GivenOptions<K> = Partial<PrefixOptions<K>> | undefined

/** Finds the options among the arguments, and checks them. */
export function spanOptionsOf<K>(method: string, bounds: SpanArguments<K>): GivenOptions<K> {
  let options = (bounds.length === 1 ? bounds[0] : bounds[2]) as GivenOptions<K>
  if (bounds.length > 1) options = checkOnlyOptions(method, OPTIONS.onDisk, options)
  else if (typeof options === 'object') options = checkOnlyOptions(method, [...OPTIONS.onDisk, 'prefix'], options)
  if (bounds.length < 2 && options?.prefix === undefined && !options?.sublevel)
    throw new TypeError("The arguments 'start' and 'end' are required")
  return options
}

/** Encodes the bounds or the prefix as keys of `level`, which is the database or a sublevel. */
export function encodeSpan<K>(level: Level, bounds: SpanArguments<K>, options: GivenOptions<K>): RangeBounds {
  const encoding = level.keyEncoding(options?.keyEncoding)
  const stored = (key: unknown) => level.prefixKey(encoding.encode(key), encoding.format, false)
  if (bounds.length !== 1) return { gte: stored(bounds[0]), lt: stored(bounds[1]) }
  const within = level.prefixKey('', 'utf8', false) as string
  if (options?.prefix === undefined) return { [ENCODED_PREFIX]: encodePrefix(within, level.keyEncoding('utf8'), '') }
  return { [ENCODED_PREFIX]: encodePrefix(within, encoding, options.prefix) }
}
