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

/**
 * The state of all replicas of a store: what their logs, applied, amount to.
 *
 * Applied entries are visible at once and durable with the next flush, which writes those of a replica and the index they
 * bring it to in one atomic, synced batch. After a crash every replica is exactly at its flushed index.
 * Reads and scans see every applied entry and nothing else; a scan sees one moment.
 *
 * Of every key the newest version is one look-up away. Older ones are kept for the snapshots at or above the safe point:
 * in the overlay, and in the engine's history when a flush writes over them. Any failure of the engine to
 * write is fatal: the store keeps what it has, and refuses every call from then on. It never decides when to flush.
 */
export interface StateStoreOptions {
  /** Owned by the store from now on. */
  readonly engine: StateEngine
  readonly clock: Clock
  readonly logger: Logger
  /**
   * Memory for unflushed writes (128 MiB). The part that they do not need caches flushed values.
   * The host holds writes back while {@link StateStore.isFull}.
   */
  readonly memoryBytesMax?: number
  /** About so much of a flush is one write to the engine (8 MiB); never less than what there is of a replica. */
  readonly flushPartBytesMax?: number
  /** Any number that those who choose keys do not know (0). */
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
/** Longer than the safe point takes to pass the newest writes, when no snapshot holds it. */
const MIDDLE_PATIENCE_MS = 4_000

/** Cumulative counts. */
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

  /** Verifies the records of all replicas. Throws `STATE_DAMAGED` when they cannot be trusted, or writes were lost. */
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

  /** Whether a replica with this id has never been here. */
  mayCreate(replicaId: ReplicaId): boolean {
    return !this.#catalog.knows(replicaId)
  }

  /** Replicas that were here and are gone. Grows at its end. */
  get removedReplicas(): readonly ReplicaId[] {
    return this.#catalog.removed
  }

  /** Whether this store never had a replica. */
  get isEmpty(): boolean {
    return this.#catalog.isEmpty
  }

  /** A snapshot is taking the place of what this replica has; it is not to be removed. */
  isInstalling(replicaId: ReplicaId): boolean {
    return this.#snapshots.isInstalling(replicaId)
  }

  /** The replicas that live here. */
  get replicas(): ReadonlyMap<ReplicaId, ReplicaState> {
    return this.#catalog.live
  }

  /** Memory held by what is not durable yet; what was overwritten counts. */
  get unflushedBytes(): number {
    return this.#overlay.unflushedBytes + this.#idempotency.bytes
  }

  /** Unflushed writes have used all their memory. New writes must wait for the end of a flush. */
  get isFull(): boolean {
    return this.#overlay.isFull
  }

  /** What a flush that began now would write: of every key one version, or all while an old snapshot may still see them. An estimate. */
  get bytesToFlush(): number {
    return this.#overlay.bytesOfNextCut(this.#flusher.isHistoryHeld) + this.#idempotency.bytes
  }

  /** Whether a flush is being written. */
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

  /**
   * Adds replicas whose spans are empty here, in one atomic write; durable when it resolves. Their ids were never used
   * on this store and their spans overlap with no replica's. `removed` are ids that must not be used either.
   */
  createReplicas(added: readonly NewReplica[], removed: readonly ReplicaId[] = []): Promise<readonly ReplicaState[]> {
    return this.#lifecycle.create(added, removed)
  }

  /**
   * The newest value, expired or not; undefined for an absent key. It may be a view of an applied entry: do not change it.
   * Throws what {@link isReadFailure} knows when the value cannot be read, as every read here does.
   */
  get(key: Key): VersionedValue | undefined {
    this.#assertServing()
    const overlaid = this.#overlay.get(key)
    if (overlaid !== undefined) return present(overlaid)
    return this.#readEngine(key)
  }

  /** The version of the newest value; 0 when there is none, or it has expired at `at`. */
  versionOf(key: Key, at: Version): Version {
    const overlaid = this.#overlay.get(key)
    if (overlaid !== undefined) return overlaid.versionAt(at)
    const found = this.get(key)
    return found === undefined || isExpired(found, at) ? 0 : found.version
  }

  /**
   * The value that a snapshot at `at` sees, as of the moment of the call. `at` is not below the safe point. A promise when
   * it has to be looked for in the history.
   */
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
   * What no snapshot at or above it can see may be gone. A reader at a timestamp below it is refused by whoever serves
   * it. Never goes back; durable with the next flush, and with whatever was collected for it.
   */
  get safePoint(): Version {
    return this.#catalog.safePoint
  }

  /** Nobody will read below `to` any more. Ignored when it is not ahead. */
  advanceSafePoint(to: Version): void {
    if (to <= this.#catalog.safePoint) return
    this.#catalog.safePoint = to
    this.#flusher.onSafePoint(to)
  }

  /** No value that is flushed expires before; infinity: none does at all. */
  get earliestExpiry(): Version {
    return this.#expiries.earliest
  }

  /**
   * Keys whose newest value has expired at `at`, flushed ones alone, from where an earlier call ended; some at a time, and
   * {@link DueExpiries.next} says whether there may be more. They stay until somebody deletes them.
   */
  expiredKeys(at: Version, from?: Key): Promise<DueExpiries> {
    return this.#writers.enqueue(() => this.#expiries.due(this.#writers, at, from, (key) => this.get(key)))
  }

  /** The outcome of a request with an idempotency key; it may be too old to count. */
  idempotencyRecordOf(key: Key, id: string): IdempotencyRecord | undefined {
    this.#assertServing()
    try {
      return this.#idempotency.find(key, id)
    } catch (error) {
      throw readFailure(error)
    }
  }

  /**
   * The creation time of the oldest flushed idempotency record, or an earlier one. Infinity if
   * there are none.
   */
  get earliestIdempotencyRecord(): Version {
    return this.#idempotency.earliest
  }

  /** See `IdempotencyRecords.collect`. */
  collectIdempotencyRecords(
    tenMinutesAgo: Version,
    from?: Key,
  ): Promise<{ readonly waiting: readonly Key[]; readonly next: Key | undefined }> {
    return this.#writers.enqueue(() =>
      this.#idempotency.collect(this.#writers, [...this.#catalog.live.values()], tenMinutesAgo, from),
    )
  }

  /**
   * Applies the entry at `index`, the one behind the replica's last; visible at once, durable with the next flush. Keys
   * lie in the replica's span, and versions rise. Values are kept as they are: they must not change any more. `descriptor`
   * is what the range is from this entry on, of the same span.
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

  /**
   * Applies an entry that cuts the replica's range in two: it keeps the left half, and a new replica, as if its log began at
   * `right.applied`, has the right one, with a copy of the memory. No data moves. Durable with the next flush, both or neither.
   */
  applySplit(replica: ReplicaState, index: LogIndex, term: Term, left: Descriptor, right: NewReplica): ReplicaState {
    this.#assertServing()
    return this.#applied.split(this.#ownReplica(replica), index, term, left, right)
  }

  /**
   * Applies an entry that makes one range of two: the left's replica has what both have, and remembers what both do; the right's
   * is gone, and leaves a tombstone. No data moves. Durable with the next flush, all of it or nothing. The right has applied
   * everything that it ever will.
   */
  applyMerge(left: ReplicaState, index: LogIndex, term: Term, whole: Descriptor, right: ReplicaState): void {
    this.#assertServing()
    this.#applied.merge(this.#ownReplica(left), index, term, whole, this.#ownReplica(right))
  }

  /** One page of a span, as of the moment of the call: exactly what was applied before. */
  scan(request: ScanPlan): Promise<ScanPage> {
    const refusal = this.#writers.refusal()
    if (refusal !== undefined) return Promise.reject(refusal)
    this.stats.scans++
    return this.#track(this.#scan(request))
  }

  /** Closing the store waits for it. Throws the same errors as {@link get}. */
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

  /** What the span's data takes on disk, as an estimate: what is not flushed yet does not show. 0 once closed. */
  approximateBytes(span: Span): Promise<number> {
    if (this.#writers.refusal() !== undefined) return Promise.resolve(0)
    return this.#engine.approximateBytes(dataSpan(span))
  }

  /** Whether older versions may be in the database, which go once no snapshot sees them. */
  get holdsHistory(): boolean {
    return this.#history.isHeld
  }

  /** See `StateEngine.compactionBytes`. 0 once closed. */
  get compactionBytes(): number {
    return this.#writers.refusal() === undefined ? this.#engine.compactionBytes() : 0
  }

  /**
   * Flushes, then gives back what deleted and overwritten values of the span take on disk, all older versions included that no snapshot
   * at or above the safe point sees.
   */
  async compact(span: Span): Promise<void> {
    await this.flush()
    await this.compactFlushed(span)
  }

  /** As {@link compact}, without a flush of its own. */
  async compactFlushed(span: Span): Promise<void> {
    await this.#track(this.#history.collectAll(span, this.#catalog, this.#writers))
    const compacted = [dataSpan, historySpan, idempotencySpan].reduce(
      (before, column) => before.then(() => this.#engine.compact(column(span))),
      Promise.resolve(),
    )
    await this.#track(compacted)
  }

  /** A key that leaves about as many bytes of keys and values on either side; undefined when there are not two keys. */
  async middleKey(span: Span): Promise<Key | undefined> {
    await this.flush(MIDDLE_PATIENCE_MS)
    return this.#track(findMiddleKey(this.#engine, this.#clock, span))
  }

  /**
   * Makes everything applied before the call durable: one consistent cut of all replicas, and of each replica in one atomic write.
   * Resolves to the flushed index of every replica. One flush at a time: a call during one waits for it and then
   * flushes anew, together with every other call that waits. Rejects with `DISK_FAILED`, for ever, once one failed.
   *
   * Whoever has no need of it at once grants it some time, in which the safe point may pass what it writes, and nothing that is
   * superseded has to be kept. It takes that time while nobody else waits for it, and until {@link hurry}.
   */
  flush(patienceMs = 0): Promise<ReadonlyMap<ReplicaId, LogIndex>> {
    return this.#flusher.flush(patienceMs)
  }

  /** A flush under way takes no more time than it needs. */
  hurry(): void {
    this.#flusher.hurry()
  }

  /**
   * Removes a replica that applies nothing any more, and everything in its span, in one atomic write; durable when it
   * resolves. A tombstone stays: the id is never used again. The batch holds every key of the span at once.
   */
  removeReplica(replica: ReplicaState): Promise<void> {
    return this.#lifecycle.remove(this.#ownReplica(replica))
  }

  /**
   * Never flushes the replica again, because its memory may hold half of a change. After a restart,
   * the replica is as it was last flushed. If its range was split or merged since then, the next
   * flush fails.
   */
  excludeFromFlushes(replica: ReplicaState): void {
    this.#applied.forsake(this.#ownReplica(replica))
  }

  /**
   * Makes another replica of one that applies nothing any more: the same state under an id that was never used here; a tombstone
   * stays of what it was. One atomic write; durable when it resolves.
   */
  reassignReplica(replica: ReplicaState, successor: Successor): Promise<ReplicaState> {
    return this.#lifecycle.succeed(this.#ownReplica(replica), successor)
  }

  /**
   * A snapshot of the replica's range, with its history: as of the last flush, which its log reaches back to, or as of one that this
   * asks for when the range's epoch is another since. Close it; closing the store does.
   */
  openSnapshot(replica: ReplicaState): Promise<OutgoingSnapshot> {
    const refusal = this.#writers.refusal()
    if (refusal !== undefined) return Promise.reject(refusal)
    return this.#track(this.#snapshots.open(this.#ownReplica(replica)))
  }

  /**
   * Takes the chunks of a snapshot for a replica: one that is here, or a new one. They are kept on the disk, and nothing else
   * changes before {@link installSnapshot}. What was staged for it before is given up.
   */
  stageSnapshot(replicaId: ReplicaId): StagedSnapshot {
    return this.#snapshots.stage(replicaId)
  }

  /**
   * Puts a complete snapshot in the place of everything that the replica has, its memory included: all of it or nothing, also
   * when the process dies. A replica that is here applies nothing meanwhile and is not ahead of it; a new one's id was never used
   * here. Its span overlaps with no other replica's, but for those that have merged with it, which go as it comes
   * (`absorbed`), with all that they had. Durable when it resolves.
   */
  installSnapshot(staged: StagedSnapshot, absorbed: readonly ReplicaState[] = []): Promise<ReplicaState> {
    return this.#snapshots.install(
      staged,
      absorbed.map((replica) => this.#ownReplica(replica)),
    )
  }

  /** Why nothing succeeds any more, once the engine has failed. */
  get failure(): CordilleraError | undefined {
    return this.#writers.failure
  }

  /**
   * Flushes, waits for scans under way and closes the engine; every later call is refused with `CLOSED`. A store that
   * has failed closes without flushing. So does one on a nearly full disk (`isFlushing` false): its
   * log is replayed instead. Rejects when the last flush failed; the engine is closed all the same.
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
