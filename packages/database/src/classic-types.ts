/** Options that let code for `classic-level` compile unchanged. */
import type {} from 'abstract-level'

interface WriteHints {
  /** Cordillera ignores this, because it syncs every write. */
  sync?: boolean | undefined
}

interface ReadHints {
  /** Cordillera ignores this. */
  fillCache?: boolean | undefined
}

interface IteratorHints extends ReadHints {
  /** Cordillera ignores this. */
  highWaterMarkBytes?: number | undefined
}

declare module 'abstract-level' {
  interface AbstractPutOptions<K, V> extends WriteHints {}
  interface AbstractDelOptions<K> extends WriteHints {}
  interface AbstractBatchOptions<K, V> extends WriteHints {}
  interface AbstractChainedBatchWriteOptions extends WriteHints {}
  interface AbstractGetOptions<K, V> extends ReadHints {}
  interface AbstractGetManyOptions<K, V> extends ReadHints {}
  interface AbstractHasOptions<K> extends ReadHints {}
  interface AbstractHasManyOptions<K> extends ReadHints {}
  interface AbstractIteratorOptions<K, V> extends IteratorHints {}
  interface AbstractKeyIteratorOptions<K> extends IteratorHints {}
  interface AbstractValueIteratorOptions<K, V> extends IteratorHints {}
}
