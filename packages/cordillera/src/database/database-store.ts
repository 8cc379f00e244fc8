import type { CordilleraError, Key, Version } from '@cordillera/base'
import type { ScanPage, ScanPlan, VersionedValue } from '@cordillera/ranges'
import type { TransactionHost } from '@cordillera/router'
import type { KeySpan } from './key-span.js'

/**
 * What a database stands on: the one key space, wherever it is kept. A node in this process implements it.
 *
 * Keys are whole, with their keyspace's prefix, and within the engine's limits; the database checks them first. Failures
 * are `CordilleraError`s. Point operations answer by callback, once, and on a later turn unless they are refused: a
 * promise fewer for each of them. What they are given they
 * have copied, or are done with, before they return.
 */
export interface DatabaseStore {
  /** For interactive transactions; undefined: there are none here. */
  readonly transactions: TransactionHost | undefined
  /** Whose versions its snapshots are: they can be read in every store of the same source. */
  readonly source: object
  /** What is on the disks; undefined: nothing of it is. */
  readonly spans: StoredSpans | undefined
  /**
   * The newest value, linearizable (`at` 0), or the one that a snapshot which is open sees. Undefined: there is none. The
   * value may be shared with others: whoever hands it on copies it.
   */
  get(key: Key, at: Version, done: ReadDone): void
  /** Durable when it is done without an error; VERSION_MISMATCH: a condition does not hold. */
  put(key: Key, value: Uint8Array, done: WriteDone, wishes?: WriteWishes): void
  /** The key may be absent. As {@link put}. */
  delete(key: Key, done: WriteDone, wishes?: WriteWishes): void
  /**
   * Everything or nothing, over any number of ranges, at one version; durable when it resolves. Of operations on one key
   * the last one counts. At least one operation, whose values do not change until then. Rejects with BATCH_TOO_LARGE above
   * 4 MiB of keys and values.
   */
  write(operations: readonly WriteOperation[]): Promise<Version>
  /** The span in parts, in order: what is written within one takes one round, unless the ranges have changed since. */
  cut(span: KeySpan): KeySpan[]
  /** A page of a span as an open snapshot sees it. */
  scan(plan: ScanPlan): Promise<ScanPage>
  /**
   * Opens a snapshot. Its version is above that of every write that was acknowledged, by anybody, before the call, and below
   * that of every write begun after it has resolved.
   */
  openSnapshot(): Promise<OpenSnapshot>
  /** Gives the store back once what is under way has ended. Nothing is called on it any more. */
  close(): Promise<void>
}

/** For people and their tools: nothing that is read depends on it. */
export interface StoredSpans {
  /** What the span takes on disk, in one copy: an estimate, in which what was written lately does not show. */
  approximateBytes(span: KeySpan): Promise<number>
  /** Gives back what deleted and overwritten values of the span take on disk, in every copy that can be reached. */
  compact(span: KeySpan): Promise<void>
}

export type ReadDone = (error: CordilleraError | undefined, found: VersionedValue | undefined) => void
export type WriteDone = (error: CordilleraError | undefined) => void

/** What a write wants besides its effect. */
export interface WriteWishes {
  /** Only if the newest version of the key is this; 0: only if there is none. */
  readonly ifVersion?: Version | undefined
  /** Of a put: the entry is there for so many milliseconds. */
  readonly ttlMs?: number | undefined
}

export interface WriteOperation extends WriteWishes {
  readonly key: Key
  /** Undefined: the key is deleted. */
  readonly value: Uint8Array | undefined
}

export interface OpenSnapshot {
  readonly version: Version
  /** What it sees may be collected from now on. */
  close(): void
}
