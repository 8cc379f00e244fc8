import {
  CordilleraError,
  ignoreCoded,
  ignoreMismatch,
  SingleFlight,
  type Timer,
  type Version,
  withinWait,
} from '@cordillera/base'
import { ETCD_SPAN, TIMESTAMPS_PER_MS } from '@cordillera/ranges'
import { etcdError } from './errors.js'
import type { EtcdBackend, EtcdNode, SnapshotReader } from './etcd-backend.js'
import { COMPACTED_ROW, decodeNumber, encodeNumber, FIRST_ROW } from './rows.js'

/** How often a gateway advances its snapshot, or asks whether the history has begun. */
const REFRESH_MS = 2_000
/** Advancing takes several round trips. While it fails, no store collects old revisions. */
const ADVANCE_MS = 30_000

/** A new etcd is empty at this revision, so clients use it to mean the beginning. */
const EMPTY_REVISION = 1
/** A client that counts or rounds revisions may start a watch this far in the future. */
const AHEAD_MAX = 10_000 * TIMESTAMPS_PER_MS

/** The revisions that a request may name. */
export interface RevisionBounds {
  /** The history begins here. Older revisions are those of another cluster, or `EMPTY_REVISION`. */
  readonly first: Version
  /** Older revisions are refused. 0 before the first compaction. */
  readonly compacted: Version
  readonly now: Version
}

/**
 * Keeps old revisions readable for `watchHistoryMs`, and their events until a `Compact`.
 *
 * The cluster's first etcd request makes the keyspace record its changes, and then stores the row
 * `first`. From then on, every gateway holds a snapshot at the oldest revision that clients need.
 */
export class RevisionRetention {
  readonly #backend: EtcdBackend
  readonly #node: EtcdNode
  readonly #onBegun: () => void
  /** This gateway's snapshot. Older revisions may have been collected. */
  #held: Version = 0
  readonly #beginning = new SingleFlight()
  #timer: Timer
  #isClosed = false

  /** `onBegun` runs once, when this gateway learns that the cluster has had an etcd request. */
  constructor(backend: EtcdBackend, node: EtcdNode, onBegun: () => void) {
    this.#backend = backend
    this.#node = node
    this.#onBegun = onBegun
    this.#timer = backend.clock.after(0, () => void this.#refresh())
  }

  get hasBegun(): boolean {
    return this.#held > 0
  }

  /** Must resolve before the gateway hands out a revision. */
  async begin(deadlineMs: number): Promise<void> {
    if (!this.hasBegun) await this.#beginning.run(() => this.#begin(deadlineMs))
  }

  /** The bounds at a new snapshot. */
  bounds(deadlineMs: number): Promise<RevisionBounds> {
    return this.#backend.read(0, deadlineMs, boundsAt)
  }

  /** Refuses older revisions from now on, and resolves to the current one. */
  async compact(revision: number, deadlineMs: number): Promise<Version> {
    const done = await this.#backend.transact(deadlineMs, async (view) => {
      const row = await view.get(COMPACTED_ROW)
      if (revision <= (row === undefined ? -1 : decodeNumber(row.value))) throw etcdError('compacted')
      if (revision > view.at) throw etcdError('futureRevision')
      view.write(COMPACTED_ROW, encodeNumber(revision))
    })
    return done.revision
  }

  close(): void {
    if (this.hasBegun && !this.#isClosed) this.#backend.close(this.#held)
    this.#isClosed = true
    this.#timer.cancel()
  }

  async #begin(deadlineMs: number): Promise<void> {
    const backend = this.#backend
    if ((await backend.get(FIRST_ROW, deadlineMs)) !== undefined) return this.advance(deadlineMs)
    // Once a watch has started, the ranges of this keyspace record for good.
    const watch = backend.router.watch({ prefixes: [ETCD_SPAN.start], start: '', end: null, values: false })
    const waitMs = deadlineMs - backend.clock.now()
    await withinWait(backend.clock, waitMs, watch.started, () => new CordilleraError('UNAVAILABLE')).finally(() =>
      watch.close(),
    )
    await backend.read(0, deadlineMs, async ({ at }) => {
      await backend.write(FIRST_ROW, encodeNumber(at), deadlineMs, { ifVersion: 0 }).catch(ignoreMismatch)
      await this.advance(deadlineMs)
    })
  }

  async #refresh(): Promise<void> {
    const { clock } = this.#backend
    if (this.hasBegun || (await this.#backend.get(FIRST_ROW, clock.now() + REFRESH_MS).catch(ignoreCoded))) {
      await this.advance(clock.now() + ADVANCE_MS).catch(ignoreCoded)
    }
    if (!this.#isClosed) this.#timer = clock.after(REFRESH_MS, () => void this.#refresh())
  }

  /** Moves this gateway's snapshot to the oldest revision that clients may still name. */
  async advance(deadlineMs: number): Promise<void> {
    const { first, compacted, now } = await this.bounds(deadlineMs)
    // The previous values of the events at `compacted` are one revision older.
    const floor = Math.max(first, compacted - 1)
    this.#node.keepChangesAfter(floor)
    const oldest = Math.max(floor, now - this.#node.watchHistoryMs * TIMESTAMPS_PER_MS)
    await this.#backend.open(oldest, deadlineMs)
    const before = this.#held
    if (this.#isClosed || oldest <= before) return this.#backend.close(oldest)
    this.#held = oldest
    if (before > 0) this.#backend.close(before)
    else this.#onBegun()
  }
}

/** The snapshot that a read of `revision` uses. Throws if it is compacted or in the future. */
export function snapshotFor(revision: number, { first, compacted, now }: RevisionBounds): Version {
  if (revision > now) throw etcdError('futureRevision')
  if (revision < compacted || (revision > EMPTY_REVISION && revision < first)) throw etcdError('compacted')
  return Math.max(revision, first)
}

/** False if the start is compacted, or if the client can have it only from another cluster. */
export function canWatchFrom(start: number, { first, compacted, now }: RevisionBounds): boolean {
  return start >= compacted && (start >= first || start <= EMPTY_REVISION + 1) && start <= now + AHEAD_MAX
}

export async function boundsAt(reader: SnapshotReader): Promise<RevisionBounds> {
  const rows = await Promise.all([reader.get(FIRST_ROW), reader.get(COMPACTED_ROW)])
  const [first = 0, compacted = 0] = rows.map((row) => row && decodeNumber(row.value))
  return { first, compacted, now: reader.at }
}
