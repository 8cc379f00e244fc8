import { CordilleraError } from '@cordillera/base'
import { TTL_MS_MAX } from '@cordillera/ranges'
import type { WriteOptions } from './database-store.js'

/** An option of `put`, `del` and batch operations, also on sublevels. */
export interface WriteCondition {
  /**
   * Write only if the entry has this version (see `getEntry`). Use 0 to require that it does not
   * exist. Otherwise fails with `VERSION_MISMATCH`, with the current version in `details.version`.
   */
  readonly ifVersion?: number | undefined
}

export interface TimeToLive {
  /** The entry expires this many milliseconds after the write. By default it never expires. */
  readonly ttl?: number | undefined
}

// Sublevels are classes of `abstract-level`, so the options must be added to its types.
declare module 'abstract-level' {
  interface AbstractPutOptions<K, V> extends WriteCondition, TimeToLive {}
  interface AbstractDelOptions<K> extends WriteCondition {}
  interface AbstractChainedBatchPutOptions<TDatabase, K, V> extends WriteCondition, TimeToLive {}
  interface AbstractChainedBatchDelOptions<TDatabase, K> extends WriteCondition {}
  interface AbstractBatchPutOperation<TDatabase, K, V> extends WriteCondition, TimeToLive {}
  interface AbstractBatchDelOperation<TDatabase, K> extends WriteCondition {}
}

/** Returns undefined for a plain write. */
export function parseWriteOptions({ ttl, ifVersion }: WriteCondition & TimeToLive): WriteOptions | undefined {
  if (ttl === undefined && ifVersion === undefined) return undefined
  if (ttl !== undefined && !isIntegerIn(ttl, 1, TTL_MS_MAX)) {
    throw new CordilleraError('BAD_REQUEST', { detail: `ttl must be a whole number from 1 to ${TTL_MS_MAX} ms` })
  }
  if (ifVersion !== undefined && !isIntegerIn(ifVersion, 0, Number.MAX_SAFE_INTEGER)) {
    throw new CordilleraError('BAD_REQUEST', { detail: 'ifVersion must be a version from getEntry, or 0' })
  }
  return { ttlMs: ttl, ifVersion }
}

function isIntegerIn(value: number, min: number, max: number): boolean {
  return Number.isSafeInteger(value) && value >= min && value <= max
}
