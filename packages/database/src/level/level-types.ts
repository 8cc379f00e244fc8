/** Adds our options and the hints of `classic-level` to the types of `abstract-level`. */
import type {} from 'abstract-level'
import type { WhileLocked } from '../locks/fencing.js'
import type { Idempotent } from '../options/idempotency.js'
import type { CallOptions, FirstParts, KeyCallOptions, KeyPrefix, Staleness } from '../options/read-options.js'
import type { Durability, TimeToLive, VersionListener, WriteCondition } from '../options/write-options.js'

interface WriteExtras extends Idempotent, VersionListener, WhileLocked, Durability {}

interface ReadHints {
  /** Has no effect. */
  fillCache?: boolean | undefined
}

interface IteratorExtras<K, V> extends ReadHints, KeyPrefix<K>, Pick<CallOptions<K, V>, 'sublevel'> {
  /** Has no effect. An iterator reads pages of about 1 MiB at most. */
  highWaterMarkBytes?: number | undefined
}

declare module 'abstract-level' {
  interface AbstractGetOptions<K, V> extends CallOptions<K, V>, ReadHints, WhileLocked, Staleness {}
  interface AbstractGetManyOptions<K, V> extends CallOptions<K, V>, ReadHints, WhileLocked {}
  interface AbstractHasOptions<K> extends KeyCallOptions<K>, ReadHints, WhileLocked, Staleness {}
  interface AbstractHasManyOptions<K> extends KeyCallOptions<K>, ReadHints, WhileLocked {}
  interface AbstractPutOptions<K, V> extends CallOptions<K, V>, WriteExtras, WriteCondition, TimeToLive {}
  interface AbstractDelOptions<K> extends KeyCallOptions<K>, WriteExtras, WriteCondition {}
  interface AbstractBatchOptions<K, V> extends CallOptions<K, V>, WriteExtras {}
  interface AbstractBatchPutOperation<TDatabase, K, V> extends WriteCondition, TimeToLive {}
  interface AbstractBatchDelOperation<TDatabase, K> extends WriteCondition {}
  interface AbstractChainedBatchPutOptions<TDatabase, K, V> extends WriteCondition, TimeToLive {}
  interface AbstractChainedBatchDelOptions<TDatabase, K> extends WriteCondition {}
  interface AbstractChainedBatchWriteOptions extends Pick<KeyCallOptions<unknown>, 'signal'>, WriteExtras {}
  interface AbstractClearOptions<K> extends KeyCallOptions<K>, KeyPrefix<K>, Durability {}
  interface AbstractIteratorOptions<K, V> extends IteratorExtras<K, V> {}
  // biome-ignore lint/suspicious/noExplicitAny: this iterator has no values.
  interface AbstractKeyIteratorOptions<K> extends IteratorExtras<K, any> {}
  interface AbstractValueIteratorOptions<K, V> extends IteratorExtras<K, V> {}
  interface AbstractIterator<TDatabase, K, V> {
    /** Continues at the first parts of a key, which sort before all keys that have them. */
    seek(target: FirstParts<K>): void
  }
  interface AbstractKeyIterator<TDatabase, K> {
    /** Continues at the first parts of a key, which sort before all keys that have them. */
    seek(target: FirstParts<K>): void
  }
  interface AbstractValueIterator<TDatabase, K, V> {
    /** Continues at the first parts of a key, which sort before all keys that have them. */
    seek(target: FirstParts<K>): void
  }
}
