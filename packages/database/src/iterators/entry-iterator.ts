import type { AbstractSeekOptions } from 'abstract-level'
import type { Fixed, KeyEncoded } from '../options/call-types.js'
import type { DatabaseEntry, FirstParts } from '../options/read-options.js'

/** An item of `entries()`: `{ key, value, version, expiresAt }`. */
export type KeyedEntry<K, V> = DatabaseEntry<V> & { readonly key: K }

/** The result of `entries()`. Its methods are those of an iterator of `abstract-level`. */
export interface EntryIterator<K, V> {
  /** Returns undefined at the end. */
  next(): Promise<KeyedEntry<K, V> | undefined>
  /** Returns up to `size` entries, and an empty array at the end. */
  nextv(size: number, options?: object): Promise<KeyedEntry<K, V>[]>
  /** Returns the remaining entries, and closes the iterator. */
  all(options?: object): Promise<KeyedEntry<K, V>[]>
  /** Continues at `target`, or at the next key in the direction of the iteration. */
  seek<Target = K>(target: Target, options: AbstractSeekOptions<Target> & KeyEncoded): void
  seek<Target = K>(target: Fixed<Target | FirstParts<Target>>, options?: AbstractSeekOptions<Target>): void
  /** Releases the snapshot. A `for await` loop does this when it ends. */
  close(): Promise<void>
  [Symbol.asyncDispose](): Promise<void>
  [Symbol.asyncIterator](): AsyncGenerator<KeyedEntry<K, V>, void>
}
