import type { AbstractDatabaseOptions, AbstractGetOptions } from 'abstract-level'

/** The options of `getEntry`, which are those of `get`. */
export type EntryOptions<K, V> = AbstractGetOptions<K, V>

/**
 * The options of `classic-level`, except those that tune LevelDB's files. `keyEncoding` and
 * `valueEncoding` default to `'utf8'`. Besides Level's encodings there are `'tuple'`, for compound
 * keys, and `'msgpack'`, for values with dates, maps, sets or bytes. See `docs/modelling.md`.
 *
 * A tuple is an array of strings, numbers, booleans, buffers and `null`. It comes back as it was
 * written, except that `-0` is the same key as `0`, as in a `Map`. Any other part fails with
 * `BAD_REQUEST`, and so do `NaN` and a string with half of a surrogate pair.
 */
export interface DatabaseOptions<K, V> extends AbstractDatabaseOptions<K, V> {
  /** Bytes. Only `open()` takes this; see `memoryMiB`. */
  cacheSize?: number | undefined
  /** Bytes. Only `open()` takes this; see `memoryMiB`. */
  writeBufferSize?: number | undefined
  /** Defaults to true. Only `open()` takes this, because each node decides for its own disk. */
  compression?: boolean | undefined
  /** Threads share a directory, so `false` fails with `BAD_REQUEST`. Use `exclusive` instead. */
  multithreading?: boolean | undefined
}
