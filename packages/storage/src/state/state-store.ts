import {
  assert,
  type Clock,
  CordilleraError,
  type Key,
  type Logger,
  type LogIndex,
  type ReplicaId,
  type Term,
  type Version,
} from '@cordillera/base'
import {
  type Descriptor,
  decodeStoredValue,
  type IdempotencyRecord,
  isExpired,
  type ScanPage,
  type ScanPlan,
  type Span,
  type VersionedValue,
  type Write,
} from '@cordillera/ranges'
import { CheckedEngine } from './checked-engine.js'
import { dataKey, dataSpan, historySpan, idempotencySpan } from './engine-keys.js'
import { type DueExpiries, ExpiryIndex } from './expiry-index.js'
import { Flusher, type FlushSample } from './flusher.js'
import { HeldHistory } from './held-history.js'
import { IdempotencyRecords } from './idempotency-records.js'
import { Overlay, present } from './memtables.js'
import { findMiddleKey } from './middle-key.js'
import type { OutgoingSnapshot } from './outgoing-snapshot.js'
import { Page, type PageLimits } from './page.js'
import { AppliedCut } from './pending-flush.js'
import { readFailure } from './read-failure.js'
import {
  type LiveReplica,
  type NewReplica,
  ReplicaCatalog,
  type ReplicaState,
  writeFirstRecord,
} from './replica-catalog.js'
import { ReplicaLifecycle, type Successor } from './replica-lifecycle.js'
import { openRows, type RowSource } from './rows.js'
import { fillPage } from './scan.js'
import { Snapshots } from './snapshots.js'
import type { StagedSnapshot } from './staged-snapshot.js'
import type { StateEngine } from './state-engine.js'
import { Writers } from './writers.js'

export interface StateStoreOptions {
  /** The store takes ownership and closes it. */
  readonly engine: StateEngine
  readonly clock: Clock
  readonly logger: Logger
  /** Memory for unflushed writes (128 MiB). The unused part caches flushed values. */
  readonly memoryBytesMax?: number
  /** Target size of one flush batch (8 MiB). A replica is never divided. */
  readonly flushPartBytesMax?: number
  /** A secret that keeps clients from crafting hash collisions (0). */
  readonly hashSeed?: number
  /** Called after every flush; must not throw. */
  readonly onFlush?: (sample: FlushSample) => void
}

/** Columns of the engine beside the newest versions. */
interface Columns {
  readonly history: HeldHistory
  readonly expiries: ExpiryIndex
  readonly idempotency: IdempotencyRecords
}

const MEMORY_BYTES_MAX = 128 << 20
const FLUSH_PART_BYTES_MAX = 8 << 20
/** Long enough for the safe point to pass the newest writes, unless a snapshot holds it back. */
const MIDDLE_PATIENCE_MS = 4_000

export interface StateStats {
  flushes: number
  entriesFlushed: number
  /** As `bytesToFlush` was when it was cut. */
  bytesFlushed: number
  historyFlushed: number
  /** Point reads that the overlay and its cache could not answer. */
  engineReads: number
  scans: number
}

export class StateStore {
  readonly #engine: CheckedEngine
  readonly #clock: Clock
  readonly #catalog: ReplicaCatalog
  readonly #overlay: Overlay
  readonly stats: StateStats = {
    flushes: 0,
    entriesFlushed: 0,
    bytesFlushed: 0,
    historyFlushed: 0,
    engineReads: 0,
    scans: 0,
  }
  readonly #applied: AppliedCut
  readonly #writers: Writers
  readonly #snapshots: Snapshots
  readonly #flusher: Flusher
  readonly #lifecycle: ReplicaLifecycle
  readonly #scans = new Set<Promise<unknown>>()
  #closing: Promise<void> | undefined
  readonly #history: HeldHistory
  readonly #expiries: ExpiryIndex
  readonly #idempotency: IdempotencyRecords

  /** Throws `STATE_DAMAGED` if replica records are damaged or writes were lost. */
  static async open(options: StateStoreOptions): Promise<StateStore> {
    try {
      return await StateStore.#open(options)
    } catch (error) {
      throw error instanceof CordilleraError && error.code === 'CORRUPT'
        ? new CordilleraError('STATE_DAMAGED', { detail: error.message, cause: error })
        : error
    }
  }

  static async #open(options: StateStoreOptions): Promise<StateStore> {
    const engine = await CheckedEngine.open(options.engine)
    const catalog = await ReplicaCatalog.load(engine)
    if (catalog.isNew) await writeFirstRecord(engine, catalog)
    const [history, expiries] = [await HeldHistory.open(engine), await ExpiryIndex.open(engine)]
    const idempotency = await IdempotencyRecords.open(engine)
    const store = new StateStore(options, engine, catalog, { history, expiries, idempotency })
    await store.#snapshots.recover()
    return store
  }

  private constructor(
    options: StateStoreOptions,
    engine: CheckedEngine,
    catalog: ReplicaCatalog,
    { history, expiries, idempotency }: Columns,
  ) {
    this.#engine = engine
    this.#clock = options.clock
    this.#writers = new Writers(options.logger, () => this.#flusher.hurry())
    this.#overlay = new Overlay(options.memoryBytesMax ?? MEMORY_BYTES_MAX, options.hashSeed ?? 0)
    this.#catalog = catalog
    this.#applied = new AppliedCut(catalog, this.#overlay)
    this.#history = history
    this.#expiries = expiries
    this.#idempotency = idempotency
    this.#flusher = new Flusher({
      engine,
      clock: options.clock,
      catalog,
      overlay: this.#overlay,
      applied: this.#applied,
      writers: this.#writers,
      history,
      expiries,
      idempotency,
      partBytesMax: options.flushPartBytesMax ?? FLUSH_PART_BYTES_MAX,
      onFlush: (sample) => {
        this.stats.flushes++
        this.stats.bytesFlushed += sample.bytes
        this.stats.entriesFlushed += sample.entries
        this.stats.historyFlushed += sample.history
        options.onFlush?.(sample)
      },
    })
    const flush = (): Promise<unknown> => this.#flusher.flushNow()
    this.#lifecycle = new ReplicaLifecycle({ engine, catalog, overlay: this.#overlay, writers: this.#writers, flush })
    this.#snapshots = new Snapshots({
      clock: options.clock,
      engine,
      catalog,
      writers: this.#writers,
      expiries,
      idempotency,
      flush,
      onInstalled: (hasHistory) => this.#onInstalled(hasHistory),
    })
  }

  /** Whether this store has never used the id. */
  mayCreate(replicaId: ReplicaId): boolean {
    return !this.#catalog.knows(replicaId)
  }

  /** Append-only. */
  get removedReplicas(): readonly ReplicaId[] {
    return this.#catalog.removed
  }

  get isEmpty(): boolean {
    return this.#catalog.isEmpty
  }

  /** While this is true, the replica must not be removed. */
  isInstalling(replicaId: ReplicaId): boolean {
    return this.#snapshots.isInstalling(replicaId)
  }

  get replicas(): ReadonlyMap<ReplicaId, ReplicaState> {
    return this.#catalog.live
  }

  /** Memory held by unflushed writes, including overwritten ones. */
  get unflushedBytes(): number {
    return this.#overlay.unflushedBytes + this.#idempotency.bytes
  }

  /** While this is true, the host must hold back new writes. */
  get isFull(): boolean {
    return this.#overlay.isFull
  }

  /** Estimated size of the next flush. Includes older versions while a snapshot needs them. */
  get bytesToFlush(): number {
    return this.#overlay.bytesOfNextCut(this.#flusher.isHistoryHeld) + this.#idempotency.bytes
  }

  get flushing(): boolean {
    return this.#flusher.isFlushing
  }

  async createReplica(
    descriptor: Descriptor,
    replicaId: ReplicaId,
    applied: { readonly index: LogIndex; readonly term: Term },
  ): Promise<ReplicaState> {
    const [created] = await this.createReplicas([{ replicaId, descriptor, applied }])
    return created!
  }

  /** Durably adds empty replicas, and tombstones for `removed`, in one atomic write. */
  createReplicas(added: readonly NewReplica[], removed: readonly ReplicaId[] = []): Promise<readonly ReplicaState[]> {
    return this.#lifecycle.create(added, removed)
  }

  /**
   * The newest value, even if expired. Do not modify it: it may be a view into a log entry. Like
   * all reads, throws a read failure (see `isReadFailure`) if the value is unreadable.
   */
  get(key: Key): VersionedValue | undefined {
    this.#assertServing()
    const overlaid = this.#overlay.get(key)
    if (overlaid !== undefined) return present(overlaid)
    return this.#readEngine(key)
  }

  /** The newest value's version, or 0 if the key is missing or has expired at `at`. */
  versionOf(key: Key, at: Version): Version {
    const overlaid = this.#overlay.get(key)
    if (overlaid !== undefined) return overlaid.versionAt(at)
    const found = this.get(key)
    return found === undefined || isExpired(found, at) ? 0 : found.version
  }

  /** The value at `at`, which must not be below the safe point. Async only for history reads. */
  getAt(key: Key, at: Version): VersionedValue | undefined | Promise<VersionedValue | undefined> {
    this.#assertServing()
    const overlaid = this.#overlay.getAt(key, at)
    if (typeof overlaid !== 'string') return isExpired(overlaid, at) ? undefined : present(overlaid)
    if (overlaid === 'engine') {
      const newest = this.#readEngine(key)
      if (newest !== undefined && newest.version <= at) return isExpired(newest, at) ? undefined : newest
    }
    return this.#history.isHeld ? this.#track(this.#history.find(key, at)) : undefined
  }

  /**
   * Versions visible only below the safe point may be gone, so the host must refuse such reads. It
   * only advances, and becomes durable with the next flush or history collection.
   */
  get safePoint(): Version {
    return this.#catalog.safePoint
  }

  advanceSafePoint(to: Version): void {
    if (to <= this.#catalog.safePoint) return
    this.#catalog.safePoint = to
    this.#flusher.onSafePoint(to)
  }

  /** A lower bound on the expiries of flushed values, or Infinity. */
  get earliestExpiry(): Version {
    return this.#expiries.earliest
  }

  /** Returns a page of flushed keys that have expired at `at`. Does not delete them. */
  expiredKeys(at: Version, from?: Key): Promise<DueExpiries> {
    return this.#writers.enqueue(() => this.#expiries.due(this.#writers, at, from, (key) => this.get(key)))
  }

  /** The caller must check whether the record has expired. */
  idempotencyRecordOf(key: Key, id: string): IdempotencyRecord | undefined {
    this.#assertServing()
    try {
      return this.#idempotency.find(key, id)
    } catch (error) {
      throw readFailure(error)
    }
  }

  /** A lower bound on the creation times of flushed idempotency records, or Infinity. */
  get earliestIdempotencyRecord(): Version {
    return this.#idempotency.earliest
  }

  collectIdempotencyRecords(
    tenMinutesAgo: Version,
    from?: Key,
  ): Promise<{ readonly waiting: readonly Key[]; readonly next: Key | undefined }> {
    return this.#writers.enqueue(() =>
      this.#idempotency.collect(this.#writers, [...this.#catalog.live.values()], tenMinutesAgo, from),
    )
  }

  /**
   * Applies the replica's next entry. Keys must be in its span, and their versions must increase.
   * Values are not copied and must not change. A new `descriptor` must have the same span.
   */
  apply(
    replica: ReplicaState,
    index: LogIndex,
    term: Term,
    writes: readonly Write[],
    descriptor: Descriptor = replica.descriptor,
    idempotencyRecords: readonly IdempotencyRecord[] = [],
  ): void {
    this.#assertServing()
    if (idempotencyRecords.length > 0) this.#idempotency.add(descriptor.rangeId, idempotencyRecords)
    this.#applied.apply(this.#ownReplica(replica), index, term, writes, descriptor)
  }

  /** Applies a split and returns the new right half. Both halves become durable together. */
  applySplit(replica: ReplicaState, index: LogIndex, term: Term, left: Descriptor, right: NewReplica): ReplicaState {
    this.#assertServing()
    return this.#applied.split(this.#ownReplica(replica), index, term, left, right)
  }

  /** Applies a merge and removes `right`, which must have applied its last change. */
  applyMerge(left: ReplicaState, index: LogIndex, term: Term, whole: Descriptor, right: ReplicaState): void {
    this.#assertServing()
    this.#applied.merge(this.#ownReplica(left), index, term, whole, this.#ownReplica(right))
  }

  /** Reads one page. It reflects exactly the entries applied before the call. */
  scan(request: ScanPlan): Promise<ScanPage> {
    const refusal = this.#writers.refusal()
    if (refusal !== undefined) return Promise.reject(refusal)
    this.stats.scans++
    return this.#track(this.#scan(request))
  }

  /** Makes {@link close} wait for the read, and classifies its errors. */
  async #track<T>(read: Promise<T>): Promise<T> {
    this.#scans.add(read)
    try {
      return await read
    } catch (error) {
      throw this.#writers.refusal() ?? readFailure(error)
    } finally {
      this.#scans.delete(read)
    }
  }

  #readEngine(key: Key): VersionedValue | undefined {
    this.stats.engineReads++
    try {
      const stored = this.#engine.get(dataKey(key))
      return stored === undefined ? undefined : decodeStoredValue(stored)
    } catch (error) {
      throw readFailure(error)
    }
  }

  /** The size of the span's flushed data on disk. 0 once closed. */
  approximateBytes(span: Span): Promise<number> {
    if (this.#writers.refusal() !== undefined) return Promise.resolve(0)
    return this.#engine.approximateBytes(dataSpan(span))
  }

  /** Whether the engine may contain older versions. */
  get holdsHistory(): boolean {
    return this.#history.isHeld
  }

  /** See `StateEngine.compactionBytes`. 0 once closed. */
  get compactionBytes(): number {
    return this.#writers.refusal() === undefined ? this.#engine.compactionBytes() : 0
  }

  /** Flushes, collects the span's obsolete history, and frees its unused disk space. */
  async compact(span: Span): Promise<void> {
    await this.flush()
    await this.compactFlushed(span)
  }

  async compactFlushed(span: Span): Promise<void> {
    await this.#track(this.#history.collectAll(span, this.#catalog, this.#writers))
    const compacted = [dataSpan, historySpan, idempotencySpan].reduce(
      (before, column) => before.then(() => this.#engine.compact(column(span))),
      Promise.resolve(),
    )
    await this.#track(compacted)
  }

  /** A key that roughly halves the span's bytes. Undefined with fewer than two keys. */
  async middleKey(span: Span): Promise<Key | undefined> {
    await this.flush(MIDDLE_PATIENCE_MS)
    return this.#track(findMiddleKey(this.#engine, this.#clock, span))
  }

  /**
   * Makes all applied entries durable, and returns each replica's flushed index. Calls during a
   * flush share the next one.
   *
   * The flush waits up to `waitMsMax` for the safe point to pass its writes, which saves writing
   * history. {@link hurry} or another writer task ends the wait.
   */
  flush(patienceMs = 0): Promise<ReadonlyMap<ReplicaId, LogIndex>> {
    return this.#flusher.flush(patienceMs)
  }

  hurry(): void {
    this.#flusher.hurry()
  }

  /** Replaces the replica with a tombstone and deletes all its keys, in one atomic batch. */
  removeReplica(replica: ReplicaState): Promise<void> {
    return this.#lifecycle.remove(this.#ownReplica(replica))
  }

  /**
   * Never flushes the replica again, because it may have applied half an entry. A restart returns
   * it to its last flush. If a split or merge is also unflushed, the next flush fails.
   */
  excludeFromFlushes(replica: ReplicaState): void {
    this.#applied.forsake(this.#ownReplica(replica))
  }

  /** Atomically hands the replica's state to a new id, and leaves a tombstone for the old one. */
  reassignReplica(replica: ReplicaState, successor: Successor): Promise<ReplicaState> {
    return this.#lifecycle.succeed(this.#ownReplica(replica), successor)
  }

  /** Opens a Raft snapshot as of the last flush, or flushes first if the epoch has changed. */
  openSnapshot(replica: ReplicaState): Promise<OutgoingSnapshot> {
    const refusal = this.#writers.refusal()
    if (refusal !== undefined) return Promise.reject(refusal)
    return this.#track(this.#snapshots.open(this.#ownReplica(replica)))
  }

  /** Starts receiving a snapshot, and abandons any earlier one for this replica. */
  stageSnapshot(replicaId: ReplicaId): StagedSnapshot {
    return this.#snapshots.stage(replicaId)
  }

  /**
   * Atomically replaces or creates a replica from a complete snapshot, which must be ahead of it.
   * Also removes `absorbed`, the replicas that were merged into the range. No others may overlap.
   */
  installSnapshot(staged: StagedSnapshot, absorbed: readonly ReplicaState[] = []): Promise<ReplicaState> {
    return this.#snapshots.install(
      staged,
      absorbed.map((replica) => this.#ownReplica(replica)),
    )
  }

  get failure(): CordilleraError | undefined {
    return this.#writers.failure
  }

  /**
   * Flushes, waits for running reads, and closes the engine even if the flush fails. On a nearly
   * full disk, pass false to skip the flush and rely on log replay.
   */
  close(isFlushing = true): Promise<void> {
    this.#closing ??= this.#close(isFlushing)
    this.#writers.end()
    return this.#closing
  }

  async #close(isFlushing: boolean): Promise<void> {
    try {
      if (isFlushing && this.#writers.failure === undefined) await this.flush()
    } finally {
      await this.#writers.idle()
      await Promise.allSettled(this.#scans)
      await this.#snapshots.close()
      await this.#engine.close()
    }
  }

  /** Overlay and engine of the moment of the call: the first `await` is behind both. */
  async #scan(request: ScanPlan): Promise<ScanPage> {
    const { reverse } = request
    const limits: PageLimits = { limit: request.limit, bytesMax: request.bytesMax, values: request.values }
    const page = new Page(limits)
    const { entries, span } = this.#overlay.collect(request, request.at, reverse, limits)
    const snapshot = this.#engine.snapshot()
    let rows: RowSource | undefined
    try {
      rows = openRows(snapshot, { hasHistory: this.#history.isHeld, ...request, ...span })
      await fillPage(page, entries, rows, request)
    } finally {
      await rows?.close()
      await snapshot.close()
    }
    return { entries: page.entries, more: page.full }
  }

  #onInstalled(hasHistory: boolean): void {
    this.#overlay.dropClean()
    if (hasHistory) this.#history.onPut()
  }

  #ownReplica(replica: ReplicaState): LiveReplica {
    const live = this.#catalog.live.get(replica.replicaId)
    assert(live !== undefined && live === replica, 'the replica is one of this store')
    return live
  }

  #assertServing(): void {
    const refusal = this.#writers.refusal()
    if (refusal !== undefined) throw refusal
  }
}
