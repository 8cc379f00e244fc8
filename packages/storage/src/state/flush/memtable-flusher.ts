import {
  type BackgroundTimeBudget,
  type Clock,
  hasCode,
  type Key,
  type LogIndex,
  nextTurn,
  type ReplicaId,
  sleep,
  type Timer,
  type Version,
} from '@cordillera/base'
import {
  isExpired,
  type MvccWrite,
  type SafePoint,
  STORED_VALUE_HEADER_BYTES_MAX,
  spanContains,
  WHOLE_BATCH_LIMITS,
} from '@cordillera/ranges'
import type { ChangeLog } from '../changes/change-log.js'
import type { RecentExpiryTracker } from '../changes/recent-expiry-tracker.js'
import type { ChecksummedBatch } from '../engine/checksummed-batch.js'
import type { ChecksummedEngine } from '../engine/checksummed-engine.js'
import { metadataKey } from '../engine/engine-keys.js'
import type { EngineWriteQueue } from '../engine/engine-write-queue.js'
import { ReadBatchSizer } from '../engine/read-batch-sizer.js'
import type { BoundedSpan, EngineBatch } from '../engine/state-engine.js'
import type { ExpiryIndex } from '../expiry-index.js'
import type { IdempotencyRecordStore } from '../idempotency-record-store.js'
import type { InFlightReadTracker } from '../in-flight-read-tracker.js'
import { ENTRY_OVERHEAD_BYTES, type SlotList } from '../memtable/memtable.js'
import type { MemtableList } from '../memtable/memtable-list.js'
import { NO_SLOT, type Slot, type VersionChainTable } from '../memtable/version-chain-table.js'
import { type MvccHistory, putHistory } from '../mvcc-history.js'
import { type LiveRecord, tombstone } from '../records.js'
import { type ReplicaCatalog, type ReplicaState, takeChangedMetadata } from '../replica-catalog.js'
import type { PointCache } from '../row-cache/point-cache.js'
import type { DirtyReplicaTracker } from './dirty-replica-tracker.js'
import { divideFlush, type FlushPart } from './flush-parts.js'
import { fetchReplaced, findGap, getFirstReplaced, getReplaced, NO_GAP, type ReplacedValue } from './replaced-values.js'

/**
 * A flush yields to the event loop only after writing this many entries or bytes. Requests wait for
 * a slice, but smaller ones would need more turns to keep pace.
 */
const SLICE_ENTRIES = 256
const SLICE_BYTES = 256 << 10
/** Copying rows to the point cache is much quicker than writing them, so its slices are larger. */
const CACHING_SLICE_BYTES = 2 << 20
/**
 * While writes wait for a flush, its slices may take up to this long. That is one tick, so Raft's
 * heartbeats still leave in time.
 */
const URGENT_SLICE_MS_MAX = 100
/** A flush writes twice as fast as new writes arrive, so the next one is at most half as large. */
const FLUSH_SPEED_RATIO = 2
/** Each fetch from a slow engine takes a turn, so it must be large to keep pace. */
const FETCHED_KEYS_MAX = 1_024
/** Fewer keys of one range are not worth the search for a gap. */
const GAP_KEYS_MIN = 4_096
/** Nothing reports the end of a shortage of descriptors or memory, so a flush polls. */
const SHORTAGE_POLL_MS = 100
/**
 * How long a background flush waits for the safe point, so that it need not write old versions.
 * This covers two of the reports that move it, without holding up a move for long.
 */
export const SAFE_POINT_WAIT_MS = 2_000

/** The components of a store, which its parts share. */
export interface StoreDeps {
  readonly engine: ChecksummedEngine
  readonly clock: Clock
  readonly background: BackgroundTimeBudget
  readonly catalog: ReplicaCatalog
  readonly memtables: MemtableList
  readonly points: PointCache
  readonly pending: DirtyReplicaTracker
  readonly writer: EngineWriteQueue
  readonly reads: InFlightReadTracker
  readonly history: MvccHistory
  readonly expiries: ExpiryIndex
  readonly idempotency: IdempotencyRecordStore
  readonly changes: ChangeLog
  readonly recentExpiries: RecentExpiryTracker
}

type FlushStats = Record<'flushes' | 'entriesFlushed' | 'bytesFlushed' | 'historyFlushed', number>
type FlushedIndexes = ReadonlyMap<ReplicaId, LogIndex>
type Superseded = [key: Key, supersededAt: Version]

/** The batch of a {@link FlushPart}, while it is being filled. */
interface PartBatch {
  readonly batch: ChecksummedBatch
  readonly records: readonly LiveRecord[]
  /** Kept out of `batch` until the previous part is written, so the engine can reuse its memory. */
  readonly metadata: [key: Key, bytes: Uint8Array][]
  readonly slots: readonly SlotList[]
  /** Keys whose previous value is unreadable but may still be needed. */
  readonly lost: Superseded[]
  /** Keys whose previous value must still be fetched, because the engine is slow or `batch` full. */
  readonly unread: Record<'overwritten' | 'deleted', Superseded[]>
  /** Keys that are known to have no previous value. */
  gap: BoundedSpan
  historyCount: number
  historyBytes: number
}

/** The work of a flush since it last yielded. */
interface Slice {
  entries: number
  bytes: number
  /** Grows with the load. */
  bytesMin: number
}

function isFull({ entries, bytes, bytesMin }: Slice): boolean {
  return (entries >= SLICE_ENTRIES || bytes >= SLICE_BYTES) && bytes >= bytesMin
}

/** Tells the host when to call `StateStore.flush`, and lets it steer a flush. */
export interface FlushControl {
  /** Memory held by unflushed writes, including overwritten ones. */
  readonly unflushedBytes: number
  /** Estimated size of the next flush. Includes older versions while a snapshot needs them. */
  readonly bytesToFlush: number
  /** The size of the intents in ranges that have changed since the last flush. */
  readonly intentBytes: number
  /** While this is true, the host must hold back new writes. */
  readonly isFull: boolean
  /**
   * True while a large batch is under way. Every flush writes all of its intents again, so the host
   * should wait until most of them have moved to the memtable.
   */
  readonly isFlushWasteful: boolean
  readonly hasUnflushedDeletes: boolean
  readonly isFlushing: boolean
  /** Once a flush has begun, its deletes no longer count for {@link hasUnflushedDeletes}. */
  readonly isFlushingDeletes: boolean
  /** True while a flush waits for the safe point. */
  readonly isAwaitingSafePoint: boolean
  /** Ends the wait for the safe point, and the pauses of a flush in the background. */
  expedite(): void
  /**
   * Never flushes the replica again, because it may have applied half an entry. A restart returns
   * it to its last flush. If a split or merge is also unflushed, the next flush fails.
   */
  exclude(replica: ReplicaState): void
}

/** Writes memtables to the engine, each replica atomically with its applied index. */
export class MemtableFlusher implements FlushControl {
  readonly #deps: StoreDeps
  readonly #partBytesMax: number
  readonly #stats: FlushStats
  /** The queued flush, which new callers share. */
  #next: Promise<FlushedIndexes> | undefined
  #nextWaitMsMax = 0
  /** How long the current or last flush was allowed to wait for the safe point. */
  #waitMsMax = 0
  /** Set while a flush waits for the safe point to reach `version`. */
  #waiting: { readonly version: Version; readonly resolve: () => void; readonly timer: Timer } | undefined
  /** Whether the safe point still lagged after the last flush that could wait for it. */
  #isSafePointLagging = false
  /** Whether the current flush pauses between its slices. */
  #isBackground = false
  #urgentSliceEndsMs = 0
  isFlushing = false
  isFlushingDeletes = false

  constructor(deps: StoreDeps, partBytesMax: number, stats: FlushStats) {
    this.#deps = deps
    this.#partBytesMax = partBytesMax
    this.#stats = stats
  }

  get isAwaitingSafePoint(): boolean {
    return this.#waiting !== undefined
  }

  get unflushedBytes(): number {
    return this.#deps.memtables.unflushedBytes + this.#deps.idempotency.bytes + this.#deps.changes.unflushedBytes
  }

  get bytesToFlush(): number {
    return this.#writeAndChangeBytes + this.#deps.idempotency.bytes
  }

  get intentBytes(): number {
    return this.#deps.pending.intentBytes
  }

  get isFull(): boolean {
    return this.#isMemoryFull && !this.isFlushWasteful
  }

  get isFlushWasteful(): boolean {
    const { intentBytes } = this
    return intentBytes > WHOLE_BATCH_LIMITS.bytesMax && this.unflushedBytes < 2 * intentBytes
  }

  get hasUnflushedDeletes(): boolean {
    return this.#deps.pending.hasDeletes
  }

  exclude(replica: ReplicaState): void {
    this.#deps.pending.exclude(this.#deps.catalog.own(replica))
  }

  get #writeAndChangeBytes(): number {
    return this.#deps.memtables.bytesToFlush(this.#isSafePointLagging) + this.#deps.changes.bytesToFlush
  }

  get #isMemoryFull(): boolean {
    return this.#deps.memtables.isFull(this.#deps.changes.unflushedBytes)
  }

  /** See `StateStore.flush`. */
  flush(waitMsMax: number): Promise<FlushedIndexes> {
    const { writer } = this.#deps
    const refusal = writer.refusal()
    if (refusal !== undefined) return Promise.reject(refusal)
    this.#nextWaitMsMax = this.#next === undefined ? waitMsMax : Math.min(waitMsMax, this.#nextWaitMsMax)
    // A caller with less time must not wait for the running flush to time out.
    const canWait = waitMsMax > this.#waitMsMax
    if (!canWait) this.expedite()
    this.#next ??= writer.enqueue(() => {
      this.#next = undefined
      return this.flushNow(this.#nextWaitMsMax)
    }, canWait)
    return this.#next
  }

  expedite(): void {
    this.#isBackground = false
    this.#endWait()
  }

  #endWait(): void {
    this.#waiting?.timer.cancel()
    this.#waiting?.resolve()
    this.#waiting = undefined
  }

  onSafePoint(to: Version): void {
    if (this.#waiting !== undefined && to >= this.#waiting.version) this.#endWait()
  }

  /** Call only from a writer task. */
  async flushNow(waitMsMax = 0, isBackground = false): Promise<FlushedIndexes> {
    const { pending, catalog, writer } = this.#deps
    if (!pending.isEmpty) {
      this.isFlushing = true
      this.isFlushingDeletes = pending.hasDeletes
      this.#waitMsMax = waitMsMax
      this.#isBackground = isBackground && !writer.hasUrgentTask
      try {
        await this.#flush(waitMsMax)
      } catch (error) {
        throw writer.fail(error)
      } finally {
        this.isFlushing = false
        this.isFlushingDeletes = false
      }
    }
    return new Map(Array.from(catalog.live.values(), (replica) => [replica.replicaId, replica.flushedIndex]))
  }

  async #flush(waitMsMax: number): Promise<void> {
    const { clock, catalog, memtables, pending, history, idempotency, changes, recentExpiries, writer } = this.#deps
    // Capture everything before the first await. Later entries belong to the next flush.
    const bytes = this.#writeAndChangeBytes
    const memtable = memtables.freeze()
    idempotency.freeze()
    changes.freeze()
    recentExpiries.freeze()
    const contents = pending.take()
    const parts = divideFlush(contents, memtable, this.#partBytesMax).map((part) => this.#startBatch(part))

    const version = memtable.newestVersion
    // A span that is held lower may stay so for minutes, so the flush does not wait for it.
    if (waitMsMax > 0 && version > catalog.safePoint.highest && !writer.hasUrgentTask) {
      await new Promise<void>((resolve) => {
        this.#waiting = { version, resolve, timer: clock.after(waitMsMax, () => this.#endWait()) }
      })
    }
    if (waitMsMax > 0) this.#isSafePointLagging = version > catalog.safePoint.highest

    await history.collect(writer)
    const hasAllRanges = parts.length === 1 && contents.excluded.length === 0
    // A flush with absorbed replicas has only one part.
    const tombstones = contents.absorbed.map(({ replicaId }) => tombstone(replicaId))
    if (changes.hasFrozen) await changes.putFrozen(parts[0]!.batch, this.#endSlice)
    for (const part of parts) {
      const { batch, records } = part
      const { safePoint } = catalog
      for (const [key, bytes] of part.metadata.splice(0)) batch.put(key, bytes)
      await this.#deleteExpiryRows(part, memtable.writes)
      await this.#putWrites(part, memtable.writes, safePoint)
      await this.#putUnreadHistory(part, part.unread.overwritten, new ReadBatchSizer(FETCHED_KEYS_MAX), safePoint)
      // Deletes take little room in the memtable, so it may hold thousands for large values.
      await this.#putUnreadHistory(part, part.unread.deleted, new ReadBatchSizer(), safePoint)
      for (const [key, supersededAt] of part.lost)
        await this.#outlastShortage(() => history.putLost(batch, key, supersededAt, catalog.safePoint.at(key)))
      part.historyCount += part.lost.length
      if (part.historyCount > 0) history.onPut(version, part.historyCount, part.historyBytes)
      const ranges = hasAllRanges ? undefined : records.map(({ descriptor }) => descriptor.rangeId)
      await idempotency.putRecords(batch, this.#endSlice, ranges)
      await catalog.write(batch, [...records, ...tombstones], writer)
      for (const { replicaId, appliedIndex } of records) {
        const replica = catalog.live.get(replicaId)
        if (replica !== undefined) replica.flushedIndex = appliedIndex
      }
      this.#stats.historyFlushed += part.historyCount
      await this.#updatePointCache(part, memtable.writes)
    }
    this.#stats.flushes++
    this.#stats.bytesFlushed += bytes
    this.#stats.entriesFlushed += memtable.writes.keyCount
    // This must follow the statistics, because it may clear the memtable for reuse.
    memtables.onFlushed()
    idempotency.onFlushed()
    changes.onFlushed()
    recentExpiries.onFlushed()
  }

  #startBatch({ replicas, slots }: FlushPart): PartBatch {
    const { engine, catalog } = this.#deps
    const metadata: PartBatch['metadata'] = []
    const records = replicas.map((replica): LiveRecord => {
      const bytes = takeChangedMetadata(replica, catalog.protocol.current)
      const { replicaId, descriptor, appliedIndex, appliedTerm, metadataChecksum } = replica
      if (bytes !== undefined) metadata.push([metadataKey(replicaId), bytes])
      return { kind: 'live', replicaId, descriptor, appliedIndex, appliedTerm, metadataChecksum }
    })
    return {
      batch: engine.batch(),
      records,
      metadata,
      slots,
      lost: [],
      unread: { overwritten: [], deleted: [] },
      gap: NO_GAP,
      historyCount: 0,
      historyBytes: 0,
    }
  }

  /**
   * Call before the new rows are put, which may be the same ones. A put without an expiry leaves the
   * old row, because otherwise one expiring value would cost every put of the store a read.
   */
  async #deleteExpiryRows({ batch, slots }: PartBatch, writes: VersionChainTable): Promise<void> {
    const { expiries } = this.#deps
    if (expiries.earliest === Number.POSITIVE_INFINITY) return
    const unread = slots.flat().filter((slot) => !writes.isPermanent(slot))
    const window = new ReadBatchSizer(FETCHED_KEYS_MAX)
    for (let done = 0; done < unread.length;) {
      const keys = unread.slice(done, done + FETCHED_KEYS_MAX).map((slot) => writes.keyOf(slot))
      const values = await this.#readReplaced(keys, window)
      for (const [i, older] of values.entries())
        if (typeof older === 'object' && older.expiresAt !== undefined)
          expiries.delete(batch, keys[i]!, older.expiresAt)
      done += values.length
    }
  }

  /** Reads the stored values of the first keys, and yields to the event loop. */
  async #readReplaced(keys: readonly Key[], window: ReadBatchSizer): Promise<ReplacedValue[]> {
    const { engine } = this.#deps
    const { isSlow } = engine
    const values = await this.#outlastShortage(() =>
      isSlow ? fetchReplaced(engine, keys.slice(0, window.keys)) : getFirstReplaced(engine, keys),
    )
    window.onRead(Math.max(...values.map((older) => (typeof older === 'object' ? older.value.length : 0))))
    if (!isSlow) await this.#endSlice()
    return values
  }

  /**
   * Repeats a read that lacks descriptors or memory, because a snapshot may need the value that the
   * flush is about to replace. A closing store gives up, and its next start replays the log.
   */
  async #outlastShortage<T>(read: () => T | Promise<T>): Promise<T> {
    const { clock, engine, writer } = this.#deps
    for (;;) {
      try {
        return await read()
      } catch (error) {
        if (!hasCode(error, 'UNAVAILABLE') || writer.refusal() !== undefined) throw error
      }
      await sleep(clock, SHORTAGE_POLL_MS)
      // A file that was cut looks like an interrupted read, until the engine has checked it.
      if (engine.failure !== undefined) throw engine.failure
    }
  }

  /**
   * Fills the batch in slices, yielding in between. Slices grow with the load. Otherwise each flush
   * could be larger than the last, until memory runs out.
   */
  async #putWrites(part: PartBatch, writes: VersionChainTable, safePoint: SafePoint): Promise<void> {
    const { clock, engine, memtables, background } = this.#deps
    const slice: Slice = { entries: 0, bytes: 0, bytesMin: 0 }
    let sliceStartMs = clock.now()
    for (const list of part.slots) {
      if (list.length >= GAP_KEYS_MIN && writes.versionOf(list.at(-1)!) > safePoint.at(writes.keyOf(list.at(-1)!)))
        part.gap = await findGap(engine, writes.keyOf(list[0]!), writes.keyOf(list.at(-1)!))
      for (let next = 0; next < list.length;) {
        const start = next
        next = this.#fillSlice(slice, part, writes, list, start, safePoint)
        this.#putNewest(part.batch, writes, list.slice(start, next))
        if (!isFull(slice)) continue
        const before = memtables.unflushedBytes
        // Long pauses would make long slices, so the flush does not queue behind other jobs.
        if (this.#isBackground && !this.#isMemoryFull) await background.pay('repair', sliceStartMs)
        await this.#endSlice()
        sliceStartMs = clock.now()
        slice.entries = 0
        slice.bytes = 0
        slice.bytesMin = FLUSH_SPEED_RATIO * (memtables.unflushedBytes - before)
      }
    }
  }

  /**
   * Adds the keys from `start` on to the slice, and saves their older versions. Returns the position
   * of the next. The loop has its own function, because V8 would compile it several times within an
   * async one.
   */
  #fillSlice(
    slice: Slice,
    part: PartBatch,
    writes: VersionChainTable,
    list: SlotList,
    start: number,
    safePoint: SafePoint,
  ): number {
    let next = start
    while (next < list.length && !isFull(slice)) {
      const slot = list[next++]!
      const version = writes.versionOf(slot)
      if (version > safePoint.lowest) slice.bytes += this.#putHistory(part, writes, slot, safePoint)
      slice.bytes += ENTRY_OVERHEAD_BYTES + writes.keyLengthOf(slot) + writes.valueLengthOf(slot)
      slice.entries++
    }
    return next
  }

  #putNewest(batch: ChecksummedBatch, writes: VersionChainTable, slots: SlotList): void {
    const deletes = slots.filter((slot) => writes.isTombstone(slot))
    const puts = deletes.length > 0 ? slots.filter((slot) => !writes.isTombstone(slot)) : slots
    if (deletes.length > 0) batch.deleteFlushed(writes, deletes)
    batch.putFlushed(writes, puts)
    if (!writes.hasExpiries) return
    for (const slot of puts) {
      const expiresAt = writes.expiryOf(slot)
      if (expiresAt !== undefined) this.#deps.expiries.put(batch, writes.keyOf(slot), expiresAt)
    }
  }

  /** Call after the part is written. Until the memtable is dropped, it hides the older rows. */
  async #updatePointCache({ slots }: PartBatch, writes: VersionChainTable): Promise<void> {
    let bytes = 0
    for (const list of slots) {
      for (let next = 0; next < list.length;) {
        const cached = this.#cacheRows(writes, list, next, CACHING_SLICE_BYTES - bytes)
        next = cached.next
        bytes += cached.bytes
        if (bytes < CACHING_SLICE_BYTES) continue
        bytes = 0
        await this.#endSlice()
      }
    }
  }

  #cacheRows(
    writes: VersionChainTable,
    list: SlotList,
    start: number,
    bytesMax: number,
  ): { next: number; bytes: number } {
    const { memtables, points } = this.#deps
    const cached = { next: start, bytes: 0 }
    while (cached.bytes < bytesMax) {
      cached.next = nextWanted(points, writes, list, cached.next)
      if (cached.next === list.length) break
      const slot = list[cached.next++]!
      const key = writes.keyOf(slot)
      const hash = writes.hashOf(slot)
      const value = writes.valueAt(slot)
      points.put(key, hash, value && { version: writes.versionOf(slot), value, expiresAt: writes.expiryOf(slot) })
      memtables.trim()
      cached.bytes += ENTRY_OVERHEAD_BYTES + key.length + writes.valueLengthOf(slot)
    }
    return cached
  }

  /**
   * Yields to the event loop. Heavy reads make its turns long, and a small slice per turn could then
   * stall all writes. So while the memtable is full, a slice may last as long as the other work did.
   */
  readonly #endSlice = async (): Promise<void> => {
    const { clock } = this.#deps
    const pausedAtMs = clock.now()
    if (pausedAtMs < this.#urgentSliceEndsMs && this.#isMemoryFull) return
    await nextTurn(clock)
    this.#urgentSliceEndsMs = clock.now() + Math.min(clock.now() - pausedAtMs, URGENT_SLICE_MS_MAX)
  }

  /** Saves the key's versions that were superseded above the safe point. Returns their size. */
  #putHistory(part: PartBatch, writes: VersionChainTable, newest: Slot, safePoints: SafePoint): number {
    const key = writes.keyOf(newest)
    const safePoint = safePoints.at(key)
    let bytes = 0
    let supersededAt = writes.versionOf(newest)
    for (let slot = newest; slot !== NO_SLOT && supersededAt > safePoint;) {
      slot = writes.olderOf(slot)
      if (slot === NO_SLOT && spanContains(part.gap, key)) break
      const older = slot === NO_SLOT ? this.#flushedValue(part, key) : writes.writeOf(slot, key)
      if (older === 'unread') {
        const isDeleted = writes.writeOf(newest, key).value === undefined
        part.unread[isDeleted ? 'deleted' : 'overwritten'].push([key, supersededAt])
      } else bytes += putOlder(part, part.batch, { key, older, supersededAt, safePoint })
      if (typeof older !== 'object') break
      supersededAt = older.version
    }
    return bytes
  }

  #flushedValue(part: PartBatch, key: Key): ReplacedValue | 'unread' {
    const { points, engine } = this.#deps
    const cached = points.find(key, points.hashOf(key))
    if (cached !== 'uncached') return cached
    if (engine.isSlow || part.historyBytes >= this.#partBytesMax) return 'unread'
    try {
      return getReplaced(engine, key)
    } catch (error) {
      // The later read can wait for the shortage to end.
      if (hasCode(error, 'UNAVAILABLE')) return 'unread'
      throw error
    }
  }

  /**
   * Call before the part's batch is written, while the engine still has the previous values.
   *
   * These can be gigabytes, so what does not fit is written ahead in further batches. Such a record
   * only repeats the key's stored value, so it is harmless if a crash loses the part's batch.
   */
  async #putUnreadHistory(
    part: PartBatch,
    unread: Superseded[],
    window: ReadBatchSizer,
    safePoint: SafePoint,
  ): Promise<void> {
    const { engine, writer } = this.#deps
    while (unread.length > 0) {
      const isAhead = part.historyBytes >= this.#partBytesMax
      const batch = isAhead ? engine.batch() : part.batch
      const fullAtBytes = (isAhead ? part.historyBytes : 0) + this.#partBytesMax
      do {
        const keys = unread.slice(0, FETCHED_KEYS_MAX).map(([key]) => key)
        const values = await this.#readReplaced(keys, window)
        const fetched = unread.splice(0, values.length)
        for (const [i, [key, supersededAt]] of fetched.entries()) {
          putOlder(part, batch, { key, older: values[i], supersededAt, safePoint: safePoint.at(key) })
        }
      } while (unread.length > 0 && part.historyBytes < fullAtBytes)
      if (isAhead) await writer.write(batch)
    }
  }
}

/** The position of the first row from `start` on that the cache wants, or the length of the list. */
function nextWanted(points: PointCache, writes: VersionChainTable, list: SlotList, start: number): number {
  let at = start
  while (at < list.length && !points.wantsFlushed(writes.hashOf(list[at]!), writes.valueLengthOf(list[at]!))) at++
  return at
}

interface OlderVersion {
  readonly key: Key
  readonly older: ReplacedValue | MvccWrite
  readonly supersededAt: Version
  readonly safePoint: Version
}

/** Saves one superseded version, if a snapshot can see it. Returns its size. */
function putOlder(part: PartBatch, batch: EngineBatch, { key, older, supersededAt, safePoint }: OlderVersion): number {
  if (older === 'unreadable') part.lost.push([key, supersededAt])
  if (typeof older !== 'object') return 0
  const { version, value, expiresAt } = older
  if (value === undefined || isExpired(older, safePoint)) return 0
  part.historyBytes += putHistory(batch, { key, version, value, supersededAt, expiresAt })
  part.historyCount++
  return STORED_VALUE_HEADER_BYTES_MAX + value.length
}
