import type { Span } from '@cordillera/ranges'
import type { Snapshot, StartEndOptions } from 'classic-level'
import { boundOf, type Encoding, encodePrefix, type Formatted } from '../encodings/formats.js'
import { checkOnlyOptions, OPTIONS } from '../options/call-options.js'
import type { Fixed } from '../options/call-types.js'
import { ENCODED_PREFIX, type RangeBounds } from '../options/key-span.js'
import type { FirstParts, KeyBounds, KeyCallOptions, KeyPrefix, SublevelOf } from '../options/read-options.js'
import { BOUND_NAMES, checkBound, checkBounds } from '../options/unset-bounds.js'
import type { Level } from './guarded-level.js'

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

/** The options of `count`, which select keys as those of an iterator do. */
export interface CountOptions<K> extends SpanOptions<K>, KeyPrefix<K>, KeyBounds<K> {
  /** Count the keys of this snapshot, instead of the present ones. */
  readonly snapshot?: Snapshot | undefined
}

/** Selects all keys of a sublevel. */
export interface WholeSublevel extends Pick<SpanOptions<unknown>, 'signal'> {
  readonly sublevel: SublevelOf<unknown, unknown>
}

export type SpanArguments<K> =
  [start: K, end: K, options?: SpanOptions<K> | undefined] | [options: PrefixOptions<K> | WholeSublevel]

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

/** Encodes the prefix together with `gt`, `gte`, `lt` and `lte`. See {@link checkBounds}. */
export function encodeBounds<K>(level: Level, options: CountOptions<K>): RangeBounds {
  const checked = checkBounds(level, options)
  const { prefix, keyEncoding } = checked
  const encoding = level.keyEncoding(keyEncoding)
  const given = BOUND_NAMES.filter((name) => name in checked)
  const bounds = given.map((name) => [name, storedBound(level, encoding, checked[name])])
  return { [ENCODED_PREFIX]: spanOfPrefix(level, encoding, prefix), ...Object.fromEntries(bounds) }
}

/** Encodes the bounds or the prefix as keys of `level`, which is the database or a sublevel. */
export function encodeSpan<K>(level: Level, bounds: SpanArguments<K>, options: GivenOptions<K>): RangeBounds {
  const encoding = level.keyEncoding(options?.keyEncoding)
  if (bounds.length === 1) return { [ENCODED_PREFIX]: spanOfPrefix(level, encoding, options?.prefix) }
  checkBound('start', encoding, bounds[0])
  checkBound('end', encoding, bounds[1])
  return { gte: storedBound(level, encoding, bounds[0]), lt: storedBound(level, encoding, bounds[1]) }
}

function storedBound(level: Level, encoding: Encoding, key: unknown): Formatted {
  return level.prefixKey(encoding.encode(key), encoding.format, false)
}

/** Without a prefix, the span has all keys of `level`. */
function spanOfPrefix(level: Level, encoding: Encoding, prefix: unknown): Span {
  const within = boundOf('', level.prefix ?? '')
  if (prefix === undefined) return encodePrefix(within, level.keyEncoding('utf8'), '')
  return encodePrefix(within, encoding, prefix)
}
