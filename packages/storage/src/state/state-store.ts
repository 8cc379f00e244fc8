import {
  assert,
  BackgroundBudget,
  Budget,
  type Clock,
  CordilleraError,
  type CurrentProtocol,
  FIRST_PROTOCOL,
  type Key,
  type Logger,
  type LogIndex,
  type ReplicaId,
  type Term,
  type Version,
} from '@cordillera/base'
import {
  type Change,
  type Descriptor,
  decodeStoredValue,
  type IdempotencyRecord,
  isExpired,
  RangeMetadata,
  type Recording,
  type SafePoint,
  type ScanPage,
  type ScanPlan,
  type Span,
  spanAt,
  subtractSpans,
  type VersionedValue,
  WHOLE_BATCH_LIMITS,
  type Write,
} from '@cordillera/ranges'
import type { Disk } from '../disk/disk.js'
import { ChangeLog } from './changes/change-log.js'
import { RecentExpiries } from './changes/recent-expiries.js'
import { CheckedEngine } from './engine/checked-engine.js'
import { COLUMNS, dataKey, dataSpan, metadataKey, RANGE_COLUMNS } from './engine/engine-keys.js'
import { EngineWriter } from './engine/engine-writer.js'
import type { Garbage } from './engine/garbage.js'
import { readFailure } from './engine/read-failure.js'
import type { BoundedSpan, StateEngine } from './engine/state-engine.js'
import { type DueExpiries, ExpiryIndex } from './expiry-index.js'
import { Flusher, type StoreDeps } from './flush/flusher.js'
import { PendingFlush } from './flush/pending-flush.js'
import { findHistory, History } from './history.js'
import { IdempotencyRecords } from './idempotency-records.js'
import { Memtables, valueOfWrite } from './memtable/memtables.js'
import { estimateMiddleKey, scanForMiddleKey } from './middle-key.js'
import { metadataChecksum, tombstone } from './records.js'
import {
  type LiveReplica,
  liveReplica,
  type NewReplica,
  newRecord,
  ReplicaCatalog,
  type ReplicaIdentity,
  type ReplicaState,
} from './replica-catalog.js'
import { ReplicaRemovals } from './replica-removals.js'
import { scanPage, verifyPage } from './scan.js'
import { ScanQueue } from './scan-queue.js'
import type { OutgoingSnapshot } from './snapshots/outgoing-snapshot.js'
import { RaftSnapshots } from './snapshots/raft-snapshots.js'
import type { StagedSnapshot } from './snapshots/staged-snapshot.js'

export interface StateStoreOptions {
  /** The store takes ownership and closes it. */
  readonly engine: StateEngine
  /** For the files of staged snapshots. The log may use the same one. */
  readonly disk: Disk
  readonly clock: Clock
  readonly logger: Logger
  readonly protocol?: CurrentProtocol
  /** Memory for unflushed writes (128 MiB). The unused part caches flushed values. */
  readonly memoryBytesMax?: number
  /** The node's memory budget, which scans are charged to (256 MiB of their own). */
  readonly budget?: Budget | undefined
  /** The most flushed memtables that stay cached (4). With 0, tests reach the engine sooner. */
  readonly cachedMemtablesMax?: number
  /** Target size of one flush batch (8 MiB). A replica is never divided. */
  readonly flushPartBytesMax?: number
  /** A secret that keeps clients from crafting hash collisions (0). */
  readonly hashSeed?: number
}

export interface SpanSize {
  /** Before compression, with the recent writes that are in no table yet. */
  readonly bytes: number
  /** The data in tables, before compression. */
  readonly tableBytes: number
  /** The space that the data in tables takes. */
  readonly diskBytes: number
}

type Found = VersionedValue | undefined

export const STATE_MEMORY_BYTES = 128 << 20
const BUDGET_BYTES = 256 << 20
const FLUSH_PART_BYTES_MAX = 8 << 20
/** Long enough for the safe point to pass the newest writes, unless a snapshot holds it back. */
const MIDDLE_KEY_WAIT_MS = 4_000
/** Estimates leave out recent writes, so a span up to this size is read to find its middle. */
const SCANNED_BYTES_MAX = 4 << 20

/**
 * The result of applying the logs of all replicas of a store.
 *
 * Applied entries are visible at once and durable after the next flush, which the host schedules.
 * After a crash, every replica is exactly at its flushed index. A failed write is fatal: later
 * calls fail with `DISK_FAILED`.
 */
export class StateStore {
  /** Totals since opening. `engineReads` counts the point reads that missed all memtables. */
  readonly stats = { flushes: 0, entriesFlushed: 0, bytesFlushed: 0, historyFlushed: 0, engineReads: 0, slowReads: 0 }
  /** Counts the applied writes that have an expiry. */
  expiringWrites = 0
  /** Shared by all background jobs of the node. The host tells it about users and delays. */
  readonly background: BackgroundBudget
  readonly #deps: StoreDeps
  readonly #flusher: Flusher
  readonly #snapshots: RaftSnapshots
  readonly #removals: ReplicaRemovals
  readonly #scans: ScanQueue
  readonly #reads = new Set<Promise<unknown>>()
  #closing: Promise<void> | undefined

  /** Throws `STATE_DAMAGED` if replica records are damaged or writes were lost. */
  static async open(options: StateStoreOptions): Promise<StateStore> {
    try {
      const engine = await CheckedEngine.open(options.engine)
      const catalog = await ReplicaCatalog.load(engine, options.protocol ?? FIRST_PROTOCOL)
      const { memoryBytesMax = STATE_MEMORY_BYTES } = options
      const memtables = new Memtables(memoryBytesMax, options.hashSeed ?? 0, options.cachedMemtablesMax)
      engine.cacheBytesMax = memoryBytesMax / 8
      const writer: EngineWriter = new EngineWriter(options.logger, () => store.hurry())
      const deps: StoreDeps = {
        engine,
        clock: options.clock,
        background: new BackgroundBudget(options.clock),
        catalog,
        memtables,
        pending: new PendingFlush(catalog, memtables),
        writer,
        changes: new ChangeLog({ engine, catalog, writer, clock: options.clock, logger: options.logger }),
        recentExpiries: new RecentExpiries(engine),
        history: await History.open(engine, catalog),
        expiries: await ExpiryIndex.open(engine),
        idempotency: await IdempotencyRecords.open(engine),
      }
      const store = new StateStore(deps, options)
      await store.#snapshots.recover()
      return store
    } catch (error) {
      throw error instanceof CordilleraError && error.code === 'CORRUPT'
        ? new CordilleraError('STATE_DAMAGED', { detail: error.message, cause: error })
        : error
    }
  }

  private constructor(deps: StoreDeps, options: StateStoreOptions) {
    this.#deps = deps
    this.background = deps.background
    this.#scans = new ScanQueue(options.budget ?? new Budget(deps.clock, BUDGET_BYTES))
    this.#flusher = new Flusher(deps, options.flushPartBytesMax ?? FLUSH_PART_BYTES_MAX, this.stats)
    this.#snapshots = new RaftSnapshots(deps, this.#flusher, options.disk, options.logger)
    this.#removals = new ReplicaRemovals(deps, this.#flusher)
  }

  /** Whether this store has never used the id. */
  mayCreate(replicaId: ReplicaId): boolean {
    return !this.#deps.catalog.knows(replicaId)
  }

  /** False for the right half of a split until its first flush. */
  isDurable(replicaId: ReplicaId): boolean {
    return this.#deps.catalog.hasRecord(replicaId)
  }

  /** Only grows. Includes replicas that a merge has absorbed since the last flush. */
  get removedReplicas(): ReadonlySet<ReplicaId> {
    return this.#deps.catalog.removed
  }

  get isEmpty(): boolean {
    return this.#deps.catalog.isEmpty
  }

  /** While this is true, the replica must not be removed. */
  isInstalling(replicaId: ReplicaId): boolean {
    return this.#snapshots.isInstalling(replicaId)
  }

  get replicas(): ReadonlyMap<ReplicaId, ReplicaState> {
    return this.#deps.catalog.live
  }

  /** Memory held by unflushed writes, including overwritten ones. */
  get unflushedBytes(): number {
    return this.#deps.memtables.unflushedBytes + this.#deps.idempotency.bytes + this.#deps.changes.unflushedBytes
  }

  /** While this is true, the host must hold back new writes. */
  get isFull(): boolean {
    return this.#deps.memtables.isFull(this.#deps.changes.unflushedBytes) && !this.isFlushWasteful
  }

  /** The size of the intents in ranges that have changed since the last flush. */
  get intentBytes(): number {
    return this.#deps.pending.intentBytes
  }

  /**
   * True while a large batch is under way. Every flush writes all of its intents again, so the host
   * should wait until most of them have moved to the memtable.
   */
  get isFlushWasteful(): boolean {
    const { intentBytes } = this
    return intentBytes > WHOLE_BATCH_LIMITS.bytesMax && this.unflushedBytes < 2 * intentBytes
  }

  /** Estimated size of the next flush. Includes older versions while a snapshot needs them. */
  get bytesToFlush(): number {
    return this.#flusher.bytesToFlush + this.#deps.idempotency.bytes
  }

  get flushing(): boolean {
    return this.#flusher.isFlushing
  }

  /** True while a flush waits for the safe point. */
  get isAwaitingSafePoint(): boolean {
    return this.#flusher.isWaiting
  }

  /** Durably adds empty replicas, and tombstones for `removed`, in one atomic write. */
  createReplicas(added: readonly NewReplica[], removed: readonly ReplicaId[] = []): Promise<readonly ReplicaState[]> {
    const { engine, catalog, writer } = this.#deps
    return writer.enqueue(async () => {
      const records = added.map(newRecord)
      catalog.assertCreatable(records)
      await catalog.write(engine.batch(), [...records, ...removed.map(tombstone)], writer)
      const created = records.map((record) => liveReplica(record, new RangeMetadata()))
      for (const replica of created) catalog.live.set(replica.replicaId, replica)
      return created
    })
  }

  /**
   * The newest value, even if expired. Do not modify it: it may be a view into a log entry. Like
   * all reads, throws a read failure (see `isReadFailure`) if the value is unreadable.
   *
   * This blocks the process while it waits for the disk. Prefer {@link read}.
   */
  get(key: Key): VersionedValue | undefined {
    this.#assertServing()
    const write = this.#deps.memtables.get(key)
    if (write !== undefined) return valueOfWrite(write)
    return this.#readEngine(key)
  }

  /** Like {@link get}, but returns a promise instead of blocking. The value is as of the call. */
  read(key: Key): Found | Promise<Found> {
    this.#assertServing()
    const write = this.#deps.memtables.get(key)
    if (write !== undefined) return valueOfWrite(write)
    return this.#deps.engine.isSlow ? this.#readSlowly(key) : this.#readEngine(key)
  }

  /** Like {@link read}, for the value at `at`, which must not be below the safe point. */
  getAt(key: Key, at: Version): Found | Promise<Found> {
    const { engine, memtables } = this.#deps
    if (engine.isSlow && memtables.getAt(key, at) === 'engine') {
      this.#assertServing()
      const newest = this.#readSlowly(key)
      if (newest instanceof Promise || !isAtOrBelow(newest, at)) return this.#track(this.#findAt(key, at, newest))
      return isExpired(newest, at) ? undefined : newest
    }
    const found = this.tryGetAt(key, at)
    return found === 'history' ? this.#track(this.#findAt(key, at, undefined)) : found
  }

  /** Like {@link getAt}, but may block, and returns `history` instead of reading it. */
  tryGetAt(key: Key, at: Version): VersionedValue | undefined | 'history' {
    this.#assertServing()
    const write = this.#deps.memtables.getAt(key, at)
    if (typeof write !== 'string') return isExpired(write, at) ? undefined : valueOfWrite(write)
    if (write === 'engine') {
      const newest = this.#readEngine(key)
      if (isAtOrBelow(newest, at)) return isExpired(newest, at) ? undefined : newest
    }
    return this.#deps.history.mayHaveRecordsAt(at) ? 'history' : undefined
  }

  /**
   * Versions visible only below the safe point may be gone, so the host must refuse such reads. It
   * only advances at each key, and becomes durable with the next flush or history collection.
   */
  get safePoint(): SafePoint {
    return this.#deps.catalog.safePoint
  }

  advanceSafePoint(to: SafePoint): void {
    const { catalog } = this.#deps
    catalog.safePoint = catalog.safePoint.max(to)
    this.#flusher.onSafePoint(catalog.safePoint.highest)
  }

  /** A lower bound on the expiries of flushed values, or Infinity. */
  get earliestExpiry(): Version {
    return this.#deps.expiries.earliest
  }

  /** Returns a page of flushed keys that have expired at `at`. Does not delete them. */
  async expiredKeys(at: Version, from?: Key, count = 256): Promise<DueExpiries> {
    this.#assertServing()
    const { writer, expiries } = this.#deps
    return this.#track(expiries.due(writer, at, from, count, (key) => this.read(key)))
  }

  /** The caller must check whether the record has expired. */
  idempotencyRecordOf(key: Key, id: string): ReturnType<IdempotencyRecords['find']> {
    this.#assertServing()
    try {
      const found = this.#deps.idempotency.find(key, id)
      return found instanceof Promise ? this.#trackSlow(found) : found
    } catch (error) {
      throw readFailure(error)
    }
  }

  /** A lower bound on the creation times of flushed idempotency records, or Infinity. */
  get earliestIdempotencyRecord(): Version {
    return this.#deps.idempotency.earliest
  }

  collectIdempotencyRecords(tenMinutesAgo: Version, from?: Key): ReturnType<IdempotencyRecords['collect']> {
    const { writer, idempotency, catalog } = this.#deps
    return writer.enqueue(() => idempotency.collect(writer, [...catalog.live.values()], tenMinutesAgo, from))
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
    if (idempotencyRecords.length > 0) this.#deps.idempotency.add(descriptor.rangeId, idempotencyRecords)
    for (const { expiresAt } of writes) if (expiresAt !== undefined) this.expiringWrites++
    this.#deps.pending.apply(this.#ownReplica(replica), index, term, writes, descriptor)
  }

  /** Call after {@link apply} if the range records. `before` is its recording before the entry. */
  record(
    replica: ReplicaState,
    before: Recording | undefined,
    writes: readonly Write[],
    changes: readonly Change[],
  ): void {
    const { memtables, recentExpiries } = this.#deps
    const spans = replica.metadata.recording?.spans ?? []
    this.#deps.changes.add(changes)
    for (const { key, expiresAt } of writes) {
      if (expiresAt !== undefined && spanAt(spans, key) !== undefined) recentExpiries.add(key, expiresAt)
    }
    if (spans === before?.spans) return
    for (const added of subtractSpans(spans, before?.spans ?? [])) {
      for (const key of memtables.unflushedKeys(added)) {
        const expiresAt = memtables.get(key)?.expiresAt
        if (expiresAt !== undefined) recentExpiries.add(key, expiresAt)
      }
    }
  }

  /** The history that watches read. */
  get changes(): Pick<
    ChangeLog,
    | 'formerSpans'
    | 'keepHistoryOf'
    | 'keepAfter'
    | 'isCollected'
    | 'read'
    | 'completeThrough'
    | 'limits'
    | 'bytes'
    | 'bytesAfter'
    | 'added'
  > {
    return this.#deps.changes
  }

  /** See `ChangeLog.collect`. */
  collectChanges(isShort: boolean): Promise<void> {
    return this.#track(this.#deps.changes.collect(isShort))
  }

  /** When the first unflushed value in a recorded span expires, or Infinity. */
  get earliestRecordedExpiry(): Version {
    return this.#deps.recentExpiries.earliest
  }

  /** See `RecentExpiries.take`. */
  async takeExpiredKeys(at: Version): Promise<Key[]> {
    this.#assertServing()
    return this.#track(this.#deps.recentExpiries.take(at))
  }

  /** Applies a split and returns the new right half. Both halves become durable together. */
  applySplit(replica: ReplicaState, index: LogIndex, term: Term, left: Descriptor, right: NewReplica): ReplicaState {
    this.#assertServing()
    return this.#deps.pending.split(this.#ownReplica(replica), index, term, left, right)
  }

  /** Applies a merge and removes `right`, which must have applied its last change. */
  applyMerge(left: ReplicaState, index: LogIndex, term: Term, whole: Descriptor, right: ReplicaState): void {
    this.#assertServing()
    this.#deps.pending.merge(this.#ownReplica(left), index, term, whole, this.#ownReplica(right))
  }

  /** Reads one page. It reflects exactly the entries applied before the call. */
  scan(request: ScanPlan): Promise<ScanPage> {
    const refusal = this.#deps.writer.refusal()
    if (refusal !== undefined) return Promise.reject(refusal)
    const { engine, memtables, history } = this.#deps
    const reading = scanPage(engine, memtables, request, history.mayHaveRecordsAt(request.at), this.#scans)
    return this.#track(request.isVerified ? reading.then((page) => verifyPage(engine, request, page)) : reading)
  }

  /** While this is true, the host should refuse scans, because they would only wait. */
  get hasScanBacklog(): boolean {
    return this.#scans.hasBacklog
  }

  /** Makes {@link close} wait for the read, and classifies its errors. */
  async #track<T>(read: Promise<T>): Promise<T> {
    this.#reads.add(read)
    try {
      return await read
    } catch (error) {
      throw this.#deps.writer.refusal() ?? readFailure(error)
    } finally {
      this.#reads.delete(read)
    }
  }

  #trackSlow<T>(read: Promise<T>): Promise<T> {
    this.stats.slowReads++
    return this.#track(read)
  }

  /** Captures the history before it waits, because a flush or a Raft snapshot may delete it. */
  async #findAt(key: Key, at: Version, reading: Found | Promise<Found>): Promise<Found> {
    const { engine, history } = this.#deps
    const snapshot = history.mayHaveRecordsAt(at) ? engine.snapshot() : undefined
    try {
      const newest = await reading
      if (isAtOrBelow(newest, at)) return isExpired(newest, at) ? undefined : newest
      return snapshot && (await findHistory(snapshot, key, at))
    } finally {
      await snapshot?.close()
    }
  }

  #readSlowly(key: Key): Found | Promise<Found> {
    this.stats.engineReads++
    try {
      const stored = this.#deps.engine.read(dataKey(key))
      return stored instanceof Promise ? this.#trackSlow(stored.then(decodeRow)) : decodeRow(stored)
    } catch (error) {
      throw readFailure(error)
    }
  }

  #readEngine(key: Key): VersionedValue | undefined {
    this.stats.engineReads++
    try {
      return decodeRow(this.#deps.engine.get(dataKey(key)))
    } catch (error) {
      throw readFailure(error)
    }
  }

  /** The size of the span's flushed data on disk. 0 once closed. */
  approximateBytes(span: Span): Promise<number> {
    if (this.#deps.writer.refusal() !== undefined) return Promise.resolve(0)
    return this.#deps.engine.approximateBytes(dataSpan(span))
  }

  /** Like {@link approximateBytes}, but before compression: what a scan or a snapshot carries. */
  uncompressedBytes(span: Span): Promise<number> {
    if (this.#deps.writer.refusal() !== undefined) return Promise.resolve(0)
    return this.#deps.engine.uncompressedBytes(dataSpan(span))
  }

  /** A running flush may count twice. */
  async sizeOf(span: Span): Promise<SpanSize> {
    const { engine, memtables } = this.#deps
    const recentBytes = memtables.bytesIn(span) + (await engine.bufferedBytes(dataSpan(span)))
    const [tableBytes, diskBytes] = await Promise.all([this.uncompressedBytes(span), this.approximateBytes(span)])
    return { bytes: tableBytes + recentBytes, tableBytes, diskBytes }
  }

  /** Estimates the tables of each column, and the engine's own log. Reads no rows. 0 once closed. */
  async diskBytes(): Promise<Record<keyof typeof COLUMNS | 'stateLog', number>> {
    const { engine, writer } = this.#deps
    const bytes = { data: 0, history: 0, changes: 0, expiries: 0, idempotency: 0, stateLog: 0 }
    for (const [name, span] of Object.entries(COLUMNS) as [keyof typeof COLUMNS, typeof COLUMNS.data][]) {
      if (writer.refusal() === undefined) bytes[name] = await engine.approximateBytes(span)
      if (writer.refusal() === undefined) bytes.stateLog += Math.round(await engine.bufferedBytes(span))
    }
    return bytes
  }

  /** Whether the engine may contain older versions. */
  get holdsHistory(): boolean {
    return this.#deps.history.mayHaveRecords
  }

  /** Estimates the tables of the older versions. Reads no rows. */
  historyBytes(): Promise<number> {
    return this.#track(this.#deps.engine.approximateBytes(COLUMNS.history))
  }

  /** Once the safe point has reached this version, the span's replaced values are all garbage. */
  async supersededThrough(span: Span): Promise<Version> {
    const { memtables, history } = this.#deps
    let newest = 0
    for (const key of memtables.unflushedKeys(span)) newest = Math.max(newest, memtables.get(key)?.version ?? 0)
    return Math.max(newest, await this.#track(history.endIn(span)))
  }

  /** Undefined if the engine keeps no dead rows. */
  get garbage(): Pick<Garbage, 'isPlanDue' | 'isPlentiful' | 'hasSteps' | 'takeStep'> | undefined {
    return this.#deps.engine.garbage
  }

  planCompactions(isShort: boolean): Promise<void> {
    return this.#track(this.#deps.engine.garbage!.plan(isShort))
  }

  /** Compacts a step of {@link garbage}. */
  compactStep(step: BoundedSpan): Promise<void> {
    return this.#track(this.#deps.engine.compact(step))
  }

  get hasUnflushedDeletes(): boolean {
    return this.#deps.pending.hasDeletes
  }

  /** Once a flush has begun, its deletes no longer count for {@link hasUnflushedDeletes}. */
  get isFlushingDeletes(): boolean {
    return this.#flusher.isFlushingDeletes
  }

  /** Takes a small step of the sweep that flushes run. Returns false at the end of the history. */
  async collectHistory(): Promise<boolean> {
    const { history, writer } = this.#deps
    await writer.enqueue(() => history.collect(writer, true), true)
    return history.isSweeping
  }

  /** See `StateEngine.compactionBytes`. 0 once closed. */
  get compactionBytes(): number {
    return this.#deps.writer.refusal() === undefined ? this.#deps.engine.compactionBytes() : 0
  }

  /** Flushes, collects the span's obsolete history, and frees its unused disk space. */
  async compact(span: Span): Promise<void> {
    await this.flush()
    await this.#track(this.#deps.history.collectAll(span, this.#deps.writer))
    const compactColumns = async (): Promise<void> => {
      for (const { spanOf } of RANGE_COLUMNS) await this.#deps.engine.compact(spanOf(span))
      await this.#deps.expiries.compact()
    }
    await this.#track(compactColumns())
  }

  /** A key that roughly halves the span's bytes. Undefined with fewer than two keys. */
  async middleKey(span: Span): Promise<Key | undefined> {
    const { engine } = this.#deps
    if ((await this.uncompressedBytes(span)) > SCANNED_BYTES_MAX) {
      this.#assertServing()
      const estimate = await this.#track(estimateMiddleKey(engine, span))
      if (estimate !== undefined) return estimate
    }
    await this.flush(MIDDLE_KEY_WAIT_MS)
    return this.#track(scanForMiddleKey(engine, this.background, span))
  }

  /**
   * Makes all applied entries durable, and returns each replica's flushed index. Calls during a
   * flush share the next one.
   *
   * The flush waits up to `waitMsMax` for the safe point to pass its writes, which saves writing
   * history. {@link hurry} or another writer task ends the wait.
   */
  flush(waitMsMax = 0): Promise<ReadonlyMap<ReplicaId, LogIndex>> {
    return this.#flusher.flush(waitMsMax)
  }

  hurry(): void {
    this.#flusher.hurry()
  }

  /**
   * Replaces the replica with a tombstone and deletes all its keys, in one atomic batch. While a
   * removal runs in the background, the host must not let a snapshot absorb the replica.
   */
  removeReplica(replica: ReplicaState, { isBackground } = { isBackground: false }): Promise<void> {
    return this.#removals.remove(this.#ownReplica(replica), isBackground)
  }

  isRemoving(replica: ReplicaState): boolean {
    return this.#removals.has(replica as LiveReplica)
  }

  /** Call when something waits for the span, the disk space or the log of a removed replica. */
  hurryRemovals(): void {
    this.#removals.hurry()
  }

  /**
   * Never flushes the replica again, because it may have applied half an entry. A restart returns
   * it to its last flush. If a split or merge is also unflushed, the next flush fails.
   */
  excludeFromFlushes(replica: ReplicaState): void {
    this.#deps.pending.exclude(this.#ownReplica(replica))
  }

  /** Atomically hands the replica's state to a new id, and leaves a tombstone for the old one. */
  reassignReplica(replica: ReplicaState, { replicaId, descriptor }: ReplicaIdentity): Promise<ReplicaState> {
    const { engine, catalog, writer } = this.#deps
    const old = this.#ownReplica(replica)
    assert(!this.#removals.has(old), 'a replica that is being removed is not reassigned')
    assert(!old.excluded, 'a reassigned replica can be flushed')
    old.sealed = true
    return writer.enqueue(async () => {
      await this.#flusher.flushNow()
      const { appliedIndex, appliedTerm, metadata, descriptor: before } = old
      assert(!catalog.knows(replicaId), 'a replica id is never used again')
      assert(before.start === descriptor.start && before.end === descriptor.end, 'a successor has the same span')
      assert(!old.dirty, 'a reassigned replica is fully flushed')
      const batch = engine.batch()
      const bytes = metadata.encode(catalog.protocol.current)
      batch.put(metadataKey(replicaId), bytes)
      const applied = { index: appliedIndex, term: appliedTerm }
      const record = { ...newRecord({ replicaId, descriptor, applied }), metadataChecksum: metadataChecksum(bytes) }
      await catalog.write(batch, [tombstone(old.replicaId), record], writer)
      const successor = liveReplica(record, metadata)
      catalog.live.set(replicaId, successor)
      return successor
    })
  }

  /** Opens a Raft snapshot as of the last flush, or flushes first if the epoch has changed. */
  openSnapshot(replica: ReplicaState, { isBackground } = { isBackground: false }): Promise<OutgoingSnapshot> {
    const refusal = this.#deps.writer.refusal()
    if (refusal !== undefined) return Promise.reject(refusal)
    return this.#track(this.#snapshots.open(this.#ownReplica(replica), isBackground))
  }

  /** Starts receiving a snapshot, and abandons any earlier one for this replica. */
  stageSnapshot(replicaId: ReplicaId): StagedSnapshot {
    return this.#snapshots.stage(replicaId)
  }

  /**
   * Atomically replaces or creates a replica from a complete snapshot, which must be ahead of it.
   * Also removes `absorbed`, the replicas that were merged into the range. No others may overlap.
   * The caller must check the result's `isLost`.
   */
  installSnapshot(staged: StagedSnapshot, absorbed: readonly ReplicaState[] = []): Promise<ReplicaState> {
    const replicas = absorbed.map((replica) => this.#ownReplica(replica))
    return this.#snapshots.install(staged, replicas).finally(() => this.#deps.memtables.forgetDeadSpans())
  }

  get failure(): CordilleraError | undefined {
    return this.#deps.writer.failure ?? this.#deps.engine.failure
  }

  /**
   * Flushes, waits for running reads, and closes the engine even if the flush fails. On a nearly
   * full disk, pass false to skip the flush and rely on log replay. `lastStep` runs while the
   * engine still holds its lock.
   */
  close(isFlushing = true, lastStep?: () => Promise<void>): Promise<void> {
    this.#closing ??= this.#close(isFlushing, lastStep)
    this.#deps.writer.end()
    return this.#closing
  }

  async #close(isFlushing: boolean, lastStep?: () => Promise<void>): Promise<void> {
    this.#deps.engine.garbage?.onClosing()
    try {
      if (isFlushing && this.failure === undefined) await this.flush()
    } finally {
      await this.#removals.close()
      await this.#deps.writer.idle()
      await Promise.allSettled(this.#reads)
      await this.#snapshots.close()
      await Promise.resolve(lastStep?.()).finally(() => this.#deps.engine.close())
    }
  }

  #ownReplica(replica: ReplicaState): LiveReplica {
    const live = this.#deps.catalog.live.get(replica.replicaId)
    assert(live !== undefined && live === replica, 'the replica belongs to this store')
    return live
  }

  #assertServing(): void {
    const refusal = this.#deps.writer.refusal()
    if (refusal !== undefined) throw refusal
  }
}

function decodeRow(stored: Uint8Array | undefined): Found {
  return stored === undefined ? undefined : decodeStoredValue(stored)
}

function isAtOrBelow(found: Found, at: Version): found is VersionedValue {
  return found !== undefined && found.version <= at
}
