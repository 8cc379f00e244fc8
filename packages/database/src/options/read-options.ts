import { badRequest } from '@cordillera/base'
import type * as classic from 'classic-level'

/** An option of `get`, `has` and `getEntry`, also on sublevels. */
export interface Staleness {
  /**
   * Read from the nearest replica. The result includes every write that was acknowledged more than
   * this many milliseconds before the call. Defaults to 0, which reads the latest value. A snapshot
   * or a transaction takes precedence.
   */
  readonly maxStalenessMs?: number | undefined
}

/** A value, and the version of the write that stored it. */
export interface DatabaseEntry<V> {
  readonly value: V
  /** A positive integer that rises with each write of the key. Pass it as `ifVersion`. */
  readonly version: number
  /** Only if the entry expires. Milliseconds since 1970 on the clock of the cluster. */
  readonly expiresAt?: number | undefined
}

/** The part of a sublevel that the option `sublevel` needs. */
export interface SublevelOf<K, V> {
  readonly prefix: string
  readonly db: unknown
  readonly entryType?: readonly [K, V]
}

/** Options of every read and write. */
export interface CallOptions<K, V> {
  /**
   * Stop waiting once this is aborted. The call fails with `LEVEL_ABORTED` if it wrote nothing, and
   * with `OUTCOME_UNKNOWN` if a write had begun.
   */
  readonly signal?: AbortSignal | undefined
  /** Make the call on this sublevel, with its encodings and hooks. */
  readonly sublevel?: SublevelOf<K, V> | null | undefined
}

/** If the keys are arrays, a key or its first parts. Otherwise `never`. */
export type FirstParts<K> = K extends readonly unknown[] ? Starts<K> : never

type Starts<Parts extends readonly unknown[]> = Parts extends readonly [infer First, ...infer Rest]
  ? readonly [] | readonly [First, ...Starts<Rest>]
  : Readonly<Parts>

/**
 * The bounds of iterators, watches and `clear`. With the encoding `'tuple'`, a bound may be just the
 * first parts of a key, which sort before all longer keys that start with them. A bound that is
 * `undefined` or `null` fails with `BAD_REQUEST`, but reads pass it to an encoding of your own.
 */
export interface KeyBounds<K> {
  /** Only greater keys. With `'tuple'`, `gt: [a]` still includes `[a, b]`. */
  gt?: K | FirstParts<K>
  /** Only this key and greater ones. It takes precedence over `gt`. */
  gte?: K | FirstParts<K>
  /** Only smaller keys. */
  lt?: K | FirstParts<K>
  /**
   * Only this key and smaller ones. It takes precedence over `lt`. With `'tuple'`, `lte: [a]`
   * excludes `[a, b]`.
   */
  lte?: K | FirstParts<K>
}

type Bounded<Options, K> = Omit<Options, keyof KeyBounds<K>> & KeyBounds<K>

/** The options of `iterator` and `entries`: those of `classic-level`, with {@link KeyBounds}. */
export type IteratorOptions<K, V> = Bounded<classic.IteratorOptions<K, V>, K>

/** The options of `keys`: those of `classic-level`, with {@link KeyBounds}. */
export type KeyIteratorOptions<K> = Bounded<classic.KeyIteratorOptions<K>, K>

/** The options of `values`: those of `classic-level`, with {@link KeyBounds}. */
export type ValueIteratorOptions<K, V> = Bounded<classic.ValueIteratorOptions<K, V>, K>

/** An option of iterators, watches and `clear`. */
export interface KeyPrefix<K> {
  /**
   * Only the keys that start with this, compared after encoding. The bounds narrow it further. With
   * the encoding `'tuple'` it matches whole parts, so `['u1']` does not select `['u10', 2]`, and
   * `[]` selects every key. An `undefined` fails with `BAD_REQUEST`.
   */
  readonly prefix?: K | FirstParts<K>
}

// biome-ignore lint/suspicious/noExplicitAny: these calls do not involve values.
export type KeyCallOptions<K> = CallOptions<K, any>

export function checkWholeNumber(name: string, value: number | undefined, min: number): number | undefined {
  if (value === undefined || (Number.isSafeInteger(value) && value >= min)) return value
  throw badRequest(`${name} must be a whole number of at least ${min}`)
}
