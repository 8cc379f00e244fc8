import type { Key, RangeId, Version } from '@cordillera/base'
import type { Span } from '@cordillera/ranges'

/** What to watch. `start` and `end` are relative to each prefix, as in a merged scan. */
export interface WatchPlan extends Span {
  /** `[keyspacePrefix(name)]`, or for a hashed keyspace `bucketPrefixes(name)` or some of them. */
  readonly prefixes: readonly Key[]
  /** If false, values come back empty. */
  readonly values: boolean
  /** Also yields the writes of `touch`, as events of the type `renew`. */
  readonly renewals?: boolean | undefined
  /** Yields the changes after this version. By default, those after {@link Watch.started}. */
  readonly since?: Version | undefined
  /**
   * Begins with the existing entries. With `since`, only if that is too old. Such a watch never
   * fails with COMPACTED. It starts over instead, which may happen at any time.
   */
  readonly initial?: boolean | undefined
  /** Yields an item without events if `next()` has waited this long. By default never. */
  readonly progressMs?: number | undefined
  /** Fails with UNAVAILABLE if an outage holds the watch back this long. By default it waits. */
  readonly stallMs?: number | undefined
  /** The user whose quota of memory pays for the watch, if a node opens it for a request. */
  readonly user?: string | undefined
}

export interface WatchEvent {
  /** A `del` may name a key that was absent. */
  readonly type: 'put' | 'del' | 'expire' | 'renew'
  /** The stored key, with its prefix. */
  readonly key: Key
  /** Empty unless the type is `put` or `renew`. It may be a view of a larger buffer. */
  readonly value: Uint8Array
  /** Only for a `put` or `renew` of a value that expires. */
  readonly expiresAt?: Version | undefined
}

/**
 * Everything in the span that changed at one version, or a page of the existing entries. Watches of
 * one span share their items. So never change one, and cache its encoding in a `WeakMap`.
 */
export interface WatchItem {
  /** Rises, except that pages share a version and that an item without events may repeat one. */
  readonly version: Version
  readonly events: readonly WatchEvent[]
  /** The existing entries begin here. Forget everything that came before. */
  readonly reset?: true
  /** Further existing entries follow, so `version` is not yet a point to resume from. */
  readonly more?: true
  /** Only in an item without events. */
  readonly heldBy?: HeldBy
}

/** The reason why a watch waits. `rangeId` is 0 if the range is unknown. */
export interface HeldBy {
  readonly rangeId: RangeId
  /** Either a commit to the watched keys has not finished, or the range does not answer. */
  readonly reason: 'transaction' | 'unavailable'
}

/**
 * A position in the changes of a span. It buffers nothing, so a slow reader costs no memory.
 *
 * Its promises reject with COMPACTED, with BAD_REQUEST for a `since` in the future, with
 * UNAVAILABLE after `stallMs`, with OVERLOADED if its user has too many watches, or with CLOSED
 * when the node or client stops. Each error ends the watch. If there is a version to resume from,
 * it is in `details.version`. A client's watch may also end with PERMISSION_DENIED or
 * UNAUTHENTICATED.
 */
export interface Watch {
  /** Resolves with the version at which the watch begins. It is safe to ignore. */
  readonly started: Promise<Version>
  /** `next()` has returned every change up to here. 0 before the start and between pages. */
  readonly version: Version
  /**
   * Waits for at least one item, and returns up to about 1 MiB of them. Returns undefined once the
   * watch is closed. Only one call may be pending.
   */
  next(): Promise<readonly WatchItem[] | undefined>
  /**
   * Resolves with a version that includes every write acknowledged before this call. `next()` soon
   * yields an item at or above that version and without `more`, if need be without events. It may
   * already have done so.
   */
  sync(): Promise<Version>
  /** Idempotent. A pending `started` or `sync()` rejects with CLOSED. */
  close(): void
}
