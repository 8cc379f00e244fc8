import type {
  AbstractChainedBatch,
  AbstractChainedBatchDelOptions,
  AbstractChainedBatchPutOptions,
  AbstractClearOptions,
  AbstractDelOptions,
  AbstractGetManyOptions,
  AbstractGetOptions,
  AbstractHasManyOptions,
  AbstractHasOptions,
  AbstractIterator,
  AbstractIteratorOptions,
  AbstractKeyIterator,
  AbstractKeyIteratorOptions,
  AbstractLevel,
  AbstractPutOptions,
  AbstractValueIterator,
  AbstractValueIteratorOptions,
} from 'abstract-level'
import type { Formatted } from '../encodings/formats.js'
import type { Encoded, Fixed, KeyEncoded, Typed } from '../options/call-types.js'
import type { BatchAddOptions } from '../options/write-options.js'

// A method whose result mentions `this` also has a signature without type parameters. Otherwise it
// could not be called on a value that is either a database or a sublevel.

/**
 * The methods that databases and sublevels inherit from `abstract-level`. There, a call with
 * options accepts any key and value. Here, it must name an encoding to use another type.
 */
export interface TypedLevel<KDefault, VDefault> extends AbstractLevel<Formatted, KDefault, VDefault> {
  /** Returns the value of a key, or undefined if it is absent. */
  get<K = KDefault, V = VDefault>(
    key: K,
    options: AbstractGetOptions<K, V> & Encoded<K, V, KDefault, VDefault>,
  ): Promise<V | undefined>
  get<K = KDefault, V = VDefault>(
    key: Fixed<K>,
    options?: Typed<AbstractGetOptions<K, V>, K, V>,
  ): Promise<Fixed<V> | undefined>

  /** Like `get`, but blocks. It needs a database that `open()` has opened without a cluster. */
  getSync<K = KDefault, V = VDefault>(
    key: K,
    options: AbstractGetOptions<K, V> & Encoded<K, V, KDefault, VDefault>,
  ): V | undefined
  getSync<K = KDefault, V = VDefault>(
    key: Fixed<K>,
    options?: Typed<AbstractGetOptions<K, V>, K, V>,
  ): Fixed<V> | undefined

  /** Returns the values of several keys, from one snapshot. */
  getMany<K = KDefault, V = VDefault>(
    keys: K[],
    options: AbstractGetManyOptions<K, V> & Encoded<K, V, KDefault, VDefault>,
  ): Promise<(V | undefined)[]>
  getMany<K = KDefault, V = VDefault>(
    keys: Fixed<K>[],
    options?: Typed<AbstractGetManyOptions<K, V>, K, V>,
  ): Promise<(Fixed<V> | undefined)[]>

  /** Returns true if the key exists. */
  has<K = KDefault>(key: K, options: AbstractHasOptions<K> & KeyEncoded): Promise<boolean>
  has<K = KDefault>(key: Fixed<K>, options?: Typed<AbstractHasOptions<K>, K, unknown>): Promise<boolean>

  /** Returns for each key whether it exists, from one snapshot. */
  hasMany<K = KDefault>(keys: K[], options: AbstractHasManyOptions<K> & KeyEncoded): Promise<boolean[]>
  hasMany<K = KDefault>(keys: Fixed<K>[], options?: Typed<AbstractHasManyOptions<K>, K, unknown>): Promise<boolean[]>

  /** Writes an entry. */
  put<K = KDefault, V = VDefault>(
    key: K,
    value: V | VDefault,
    options: AbstractPutOptions<K, V> & Encoded<K, V, KDefault, VDefault>,
  ): Promise<void>
  put<K = KDefault, V = VDefault>(
    key: Fixed<K>,
    value: Fixed<V>,
    options?: Typed<AbstractPutOptions<K, V>, K, V>,
  ): Promise<void>

  /** Deletes an entry. */
  del<K = KDefault>(key: K, options: AbstractDelOptions<K> & KeyEncoded): Promise<void>
  del<K = KDefault>(key: Fixed<K>, options?: Typed<AbstractDelOptions<K>, K, unknown>): Promise<void>

  /**
   * Reads entries in the order of their keys, from one snapshot. With the encoding `'tuple'`, a
   * bound may be the first parts of a key, which sort before all longer keys that start with them.
   * So `gt: [a]` includes `[a, b]`, and `lte: [a]` excludes it.
   */
  iterator(): AbstractIterator<this, KDefault, VDefault>
  iterator<K = KDefault, V = VDefault>(
    options: AbstractIteratorOptions<K, V> & Encoded<K, V, KDefault, VDefault>,
  ): AbstractIterator<this, K, V>
  iterator<K = KDefault, V = VDefault>(
    options?: Typed<AbstractIteratorOptions<K, V>, K, V>,
  ): AbstractIterator<this, Fixed<K>, Fixed<V>>

  /** Like `iterator`, but yields only the keys. */
  keys(): AbstractKeyIterator<this, KDefault>
  keys<K = KDefault>(options: AbstractKeyIteratorOptions<K> & KeyEncoded): AbstractKeyIterator<this, K>
  keys<K = KDefault>(options?: Typed<AbstractKeyIteratorOptions<K>, K, unknown>): AbstractKeyIterator<this, Fixed<K>>

  /** Like `iterator`, but yields only the values. */
  values(): AbstractValueIterator<this, KDefault, VDefault>
  values<K = KDefault, V = VDefault>(
    options: AbstractValueIteratorOptions<K, V> & Encoded<K, V, KDefault, VDefault>,
  ): AbstractValueIterator<this, K, V>
  values<K = KDefault, V = VDefault>(
    options?: Typed<AbstractValueIteratorOptions<K, V>, K, V>,
  ): AbstractValueIterator<this, Fixed<K>, Fixed<V>>

  /**
   * Deletes all entries, or those in a range. This is not atomic. The bounds work as in `iterator`,
   * so with the encoding `'tuple'`, `gt: [a]` also deletes `[a, b]`. The entries of sublevels count
   * too. Their keys start with `!`, so as tuples they sort among the negative numbers.
   */
  clear<K = KDefault>(options: AbstractClearOptions<K> & KeyEncoded): Promise<void>
  clear<K = KDefault>(options?: Typed<AbstractClearOptions<K>, K, unknown>): Promise<void>
}

/** The chained batch of `abstract-level`, whose calls are checked like those of a database. */
export interface TypedChainedBatch<Database, KDefault, VDefault>
  extends AbstractChainedBatch<Database, KDefault, VDefault> {
  put(key: KDefault, value: VDefault): this
  put<K = KDefault, V = VDefault>(
    key: K,
    value: V | VDefault,
    options: AbstractChainedBatchPutOptions<Database, K, V> & Encoded<K, V, KDefault, VDefault>,
  ): this
  put<K = KDefault, V = VDefault>(
    key: Fixed<K>,
    value: Fixed<V>,
    options?: Typed<AbstractChainedBatchPutOptions<Database, K, V>, K, V>,
  ): this
  del(key: KDefault): this
  del<K = KDefault>(key: K, options: AbstractChainedBatchDelOptions<Database, K> & KeyEncoded): this
  del<K = KDefault>(key: Fixed<K>, options?: Typed<AbstractChainedBatchDelOptions<Database, K>, K, unknown>): this
  /** Adds the integer `by` (default 1) to a counter. See `AddOperation`. */
  add<K = KDefault>(key: K, by: number | undefined, options: BatchAddOptions & KeyEncoded): this
  add<K = KDefault>(key: Fixed<K>, by?: number, options?: Typed<BatchAddOptions, K, unknown>): this
}
