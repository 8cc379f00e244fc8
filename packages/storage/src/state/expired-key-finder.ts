import type { Key, Version } from '@cordillera/base'
import type { VersionedValue } from '@cordillera/ranges'
import type { DueExpiries } from './expiry-index.js'
import type { StoreDeps } from './flush/memtable-flusher.js'

/** Reads a key's newest value, like `StateStore.read`. */
type ReadNewest = (key: Key) => VersionedValue | undefined | Promise<VersionedValue | undefined>

/**
 * Finds the keys whose values have expired. The host deletes them through the Raft log.
 *
 * A sweep finds all flushed values with {@link expiredKeys}. Watches must hear of an expiry sooner,
 * so {@link takeRecordedKeys} also covers the unflushed values in recorded spans.
 */
export class ExpiredKeyFinder {
  /** Counts the applied writes that have an expiry. */
  expiringWrites = 0
  readonly #deps: StoreDeps
  readonly #readNewest: ReadNewest

  constructor(deps: StoreDeps, readNewest: ReadNewest) {
    this.#deps = deps
    this.#readNewest = readNewest
  }

  /** A lower bound on the expiries of flushed values, or Infinity. */
  get earliest(): Version {
    return this.#deps.expiries.earliest
  }

  /** Returns a page of flushed keys that have expired at `at`. Does not delete them. */
  async expiredKeys(at: Version, from?: Key, count = 256): Promise<DueExpiries> {
    const { writer, expiries, reads } = this.#deps
    writer.assertServing()
    return reads.track(expiries.due(writer, at, from, count, this.#readNewest))
  }

  /** When the first unflushed value in a recorded span expires, or Infinity. */
  get earliestRecorded(): Version {
    return this.#deps.recentExpiries.earliest
  }

  /** See `RecentExpiryTracker.take`. */
  async takeRecordedKeys(at: Version): Promise<Key[]> {
    this.#deps.writer.assertServing()
    return this.#deps.reads.track(this.#deps.recentExpiries.take(at))
  }
}
