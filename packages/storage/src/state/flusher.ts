import type { Clock, Key, LogIndex, ReplicaId, Version } from '@cordillera/base'
import { decodeStoredValue, type VersionedValue } from '@cordillera/ranges'
import { feedBatch } from './batch-feed.js'
import { dataKey, dedupKey } from './engine-keys.js'
import type { ExpiryIndex } from './expiry-index.js'
import { divideCut, type FlushPart } from './flush-parts.js'
import type { HeldHistory } from './held-history.js'
import { putLostHistory } from './history.js'
import type { IdempotencyRecords } from './idempotency-records.js'
import type { PlaceList } from './memtable.js'
import { type Overlay, present } from './memtables.js'
import { Patience } from './patience.js'
import type { AppliedCut } from './pending-flush.js'
import { isReadFailure, readFailure } from './read-failure.js'
import type { LiveRecord } from './records.js'
import { type LiveReplica, type ReplicaCatalog, stageDedupTable } from './replica-catalog.js'
import type { EngineBatch, StateEngine } from './state-engine.js'
import type { WriteTable } from './write-table.js'
import type { Writers } from './writers.js'

/**
 * Writes what was applied to the engine: one consistent cut of all replicas at a time, with the indexes that it brings them to, and
 * with the older versions that snapshots may still see. What is written of a replica is one atomic, synced batch; a large cut takes
 * several, one behind the other (`divideCut`), for a batch is one piece of memory that moves as it grows.
 *
 * A flush that is granted some time waits in it for the safe point, while nobody else wants to write: what no snapshot sees any
 * more costs neither a look-up, nor a record, nor the collection of that.
 */
export interface FlushSample {
  /** Distinct keys written. */
  readonly entries: number
  /** What there was to write, with overhead. */
  readonly bytes: number
  /** Older versions that snapshots may still see. */
  readonly history: number
  /** Replicas whose flushed index rose. */
  readonly replicas: number
  /** From the cut until it was durable. */
  readonly durationMs: number
}

type FlushedIndexes = ReadonlyMap<ReplicaId, LogIndex>

export interface FlusherParts {
  readonly engine: StateEngine
  readonly clock: Clock
  readonly catalog: ReplicaCatalog
  readonly overlay: Overlay
  readonly applied: AppliedCut
  readonly writers: Writers
  readonly history: HeldHistory
  readonly expiries: ExpiryIndex
  readonly idempotency: IdempotencyRecords
  /** About so much is written at once. */
  readonly partBytesMax: number
  /** Must not throw. */
  readonly onFlush: (sample: FlushSample) => void
}

interface StagedPart {
  readonly batch: EngineBatch
  readonly records: readonly LiveRecord[]
  readonly places: readonly PlaceList[]
}

export class Flusher {
  readonly #parts: FlusherParts
  readonly #patience: Patience
  /** A flush that has not made its cut yet: whoever asks now is served by it. */
  #next: Promise<FlushedIndexes> | undefined
  #nextPatienceMs = 0
  #isFlushing = false
  /** Timeout of the current or last flush. */
  #patienceMs = 0
  #isHistoryHeld = false

  constructor(parts: FlusherParts) {
    this.#parts = parts
    this.#patience = new Patience(parts.clock)
  }

  get isFlushing(): boolean {
    return this.#isFlushing
  }

  /** Whether a snapshot was open for so long that the last flush that had time had to write what it still sees. */
  get isHistoryHeld(): boolean {
    return this.#isHistoryHeld
  }

  /** See `StateStore.flush`. */
  flush(patienceMs: number): Promise<FlushedIndexes> {
    const { writers } = this.#parts
    const refusal = writers.refusal()
    if (refusal !== undefined) return Promise.reject(refusal)
    this.#nextPatienceMs = this.#next === undefined ? patienceMs : Math.min(patienceMs, this.#nextPatienceMs)
    // A caller with less time must not wait for the timeout of the flush under way.
    const isPatient = patienceMs > this.#patienceMs
    if (!isPatient) this.hurry()
    this.#next ??= writers.enqueue(() => {
      this.#next = undefined
      return this.flushNow(this.#nextPatienceMs)
    }, isPatient)
    return this.#next
  }

  /** A flush under way waits no longer. */
  hurry(): void {
    this.#patience.end()
  }

  onSafePoint(to: Version): void {
    this.#patience.onSafePoint(to)
  }

  /** Of a task of the writers. */
  async flushNow(patienceMs = 0): Promise<FlushedIndexes> {
    const { applied, catalog, writers } = this.#parts
    if (!applied.isEmpty) {
      this.#isFlushing = true
      this.#patienceMs = patienceMs
      try {
        await this.#writeCut(patienceMs)
      } catch (error) {
        throw writers.fail(error)
      } finally {
        this.#isFlushing = false
      }
    }
    return new Map(Array.from(catalog.live.values(), (replica) => [replica.replicaId, replica.flushedIndex]))
  }

  /** Everything up to the first `await` is the cut; what is applied later belongs to the next one. */
  async #writeCut(patienceMs: number): Promise<void> {
    const { clock, catalog, overlay, idempotency, writers } = this.#parts
    const startedAt = clock.now()
    const bytes = overlay.bytesOfNextCut(this.#isHistoryHeld)
    const frozen = overlay.cut()
    idempotency.cut()
    const cut = this.#parts.applied.take()
    const parts = divideCut(cut, frozen, this.#parts.partBytesMax).map((part) => this.#stage(part))
    if (patienceMs > 0 && frozen.newestVersion > catalog.safePoint && !writers.isAnyoneWaiting)
      await this.#patience.wait(frozen.newestVersion, patienceMs)
    if (patienceMs > 0) this.#isHistoryHeld = frozen.newestVersion > catalog.safePoint
    let history = 0
    const isWhole = parts.length === 1 && cut.forsaken.length === 0
    for (const part of parts) history += await this.#write(part, frozen.writes, cut.absorbed, isWhole)
    const [entries, replicas] = [frozen.writes.keyCount, cut.advanced.length]
    // It may be forgotten from then on.
    overlay.settle()
    idempotency.settle()
    const durationMs = clock.now() - startedAt
    this.#parts.onFlush({ entries, bytes, history, replicas, durationMs })
  }

  /** What its replicas are at the cut. */
  #stage({ replicas, places }: FlushPart): StagedPart {
    const batch = this.#parts.engine.batch()
    const records: LiveRecord[] = []
    for (const replica of replicas) {
      const { replicaId, descriptor, appliedIndex, appliedTerm } = replica
      const dedupChecksum = stageDedupTable(batch, replica)
      records.push({ kind: 'live', replicaId, descriptor, appliedIndex, appliedTerm, dedupChecksum })
    }
    return { batch, records, places }
  }

  /**
   * Returns the number of older versions that snapshots may still see. Replicas were `absorbed` by others of the same part: there is one
   * alone then.
   */
  async #write(
    { batch, records, places }: StagedPart,
    writes: WriteTable,
    absorbed: readonly LiveReplica[],
    isWhole: boolean,
  ): Promise<number> {
    const { clock, catalog, overlay, expiries, idempotency } = this.#parts
    const { safePoint } = catalog
    await this.#parts.history.collect(batch, safePoint)
    const unflushedBytes = (): number => overlay.unflushedBytes
    const lost: [Key, Version][] = []
    const onLost = (key: Key, supersededAt: Version): void => void lost.push([key, supersededAt])
    const flushed = (key: Key): VersionedValue | 'unreadable' | undefined => this.#flushed(key)
    let history = await feedBatch(batch, {
      writes,
      places,
      clock,
      safePoint,
      expiries,
      unflushedBytes,
      flushed,
      onLost,
    })
    if (lost.length > 0) history += await this.#putLost(batch, lost)
    if (history > 0) this.#parts.history.onPut()
    await idempotency.feed(batch, clock, isWhole ? undefined : records.map(({ descriptor }) => descriptor.rangeId))
    const removed = absorbed.map(({ replicaId }) => ({ kind: 'removed', replicaId }) as const)
    for (const { replicaId } of removed) batch.delete(dedupKey(replicaId))
    const staged = catalog.stage(batch, [...records, ...removed])
    await batch.write()
    catalog.commit(staged)
    for (const { replicaId, appliedIndex } of records) catalog.onFlushed(replicaId, appliedIndex)
    return history
  }

  /**
   * The newest version in the engine, before a flush overwrites it. If it is damaged, the flush
   * must go on, because it repairs the key.
   */
  #flushed(key: Key): VersionedValue | 'unreadable' | undefined {
    const { overlay, engine } = this.#parts
    const cached = overlay.flushed(key)
    if (cached !== undefined) return present(cached)
    try {
      const stored = engine.get(dataKey(key))
      return stored === undefined ? undefined : decodeStoredValue(stored)
    } catch (error) {
      if (isReadFailure(readFailure(error))) return 'unreadable'
      throw error
    }
  }

  /** Returns how many there are. */
  async #putLost(batch: EngineBatch, lost: readonly (readonly [Key, Version])[]): Promise<number> {
    const { engine, catalog } = this.#parts
    const snapshot = engine.snapshot()
    try {
      for (const [key, supersededAt] of lost)
        await putLostHistory(snapshot, batch, key, supersededAt, catalog.safePoint)
    } finally {
      await snapshot.close()
    }
    return lost.length
  }
}
