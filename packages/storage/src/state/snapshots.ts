import { assert, type Clock, CordilleraError, type Key, paced, type ReplicaId } from '@cordillera/base'
import { DedupTable, type Epoch, expiryOfStored, type Span } from '@cordillera/ranges'
import { feedDeletes } from './batch-feed.js'
import type { CheckedEngine } from './checked-engine.js'
import {
  dataSpan,
  dedupKey,
  historySpan,
  idempotencySpan,
  isHistory,
  isIdempotencyKey,
  keyOfData,
  replicaRecordKey,
  STAGED,
  stagedKey,
  stagedSpan,
} from './engine-keys.js'
import type { ExpiryIndex } from './expiry-index.js'
import type { IdempotencyRecords } from './idempotency-records.js'
import { OutgoingSnapshot } from './outgoing-snapshot.js'
import { decodeReplicaRecord, dedupChecksum, type InstallingRecord, type LiveRecord } from './records.js'
import { type LiveReplica, liveReplica, type ReplicaCatalog, type ReplicaState } from './replica-catalog.js'
import { readRows, SnapshotDecoder, type SnapshotHead } from './snapshot-codec.js'
import { StagedSnapshot } from './staged-snapshot.js'
import type { EngineSnapshot } from './state-engine.js'
import type { Writers } from './writers.js'

/**
 * Snapshots of ranges: read out of the engine, and installed, all or nothing.
 *
 * What arrives is staged in the engine, chunk by chunk, beside what is there. Once it is all there and whole, one write turns
 * the replica's record into `installing`: from then on the snapshot is what the replica is, and the rest is done again after
 * a crash until it is finished. The old rows go, the new ones come, in batches of bounded size with other writers and pauses
 * between them, and one last write makes the record `live`, with the memory, and removes the chunks. Before that first write,
 * nothing has changed but the disk's free space: chunks without such a record are removed when they are given up, or at the
 * next opening.
 */
export interface SnapshotsOptions {
  readonly clock: Clock
  readonly engine: CheckedEngine
  readonly catalog: ReplicaCatalog
  readonly writers: Writers
  readonly expiries: ExpiryIndex
  readonly idempotency: IdempotencyRecords
  /** Of a writer: makes everything applied durable. */
  flush(): Promise<unknown>
  onInstalled(hasHistory: boolean): void
}

const DELETED_MAX = 512
/**
 * The longest pause between installation steps. It still allows a few MiB/s on a busy disk, because
 * an under-replicated range cannot wait for a quiet moment.
 */
export const SNAPSHOT_PAUSE_MS_MAX = 20

export class Snapshots {
  readonly #options: SnapshotsOptions
  readonly #staged = new Map<ReplicaId, StagedSnapshot>()
  readonly #outgoing = new Set<OutgoingSnapshot>()
  readonly #installing = new Set<ReplicaId>()
  /** False during recovery, when nothing else needs the disk. */
  #isOpen = false

  constructor(options: SnapshotsOptions) {
    this.#options = options
  }

  /** Finishes interrupted installations and deletes all other staged chunks. */
  async recover(): Promise<void> {
    const { catalog } = this.#options
    for (const record of catalog.installing.splice(0)) await this.#finish(record, undefined)
    await this.#deleteAll(STAGED)
    this.#isOpen = true
  }

  /** See `StateStore.openSnapshot`. */
  async open({ replicaId, descriptor: { epoch } }: ReplicaState): Promise<OutgoingSnapshot> {
    const flushed = await this.#openFlushed(replicaId, epoch)
    if (flushed !== undefined) return flushed
    return this.#options.writers.enqueue(async () => {
      await this.#options.flush()
      const anew = await this.#openFlushed(replicaId, epoch)
      if (anew === undefined) throw new CordilleraError('CLOSED', { detail: 'the replica is being replaced' })
      return anew
    })
  }

  /**
   * Returns undefined unless the engine has the replica at `epoch` or later. There is no need to
   * wait for the writer, because every change to a live replica is one atomic batch.
   */
  async #openFlushed(replicaId: ReplicaId, epoch: Epoch): Promise<OutgoingSnapshot | undefined> {
    const { engine, catalog } = this.#options
    const snapshot = engine.snapshot()
    // At least as high as any safe point that history was collected for.
    const { safePoint } = catalog
    let outgoing: OutgoingSnapshot | undefined
    try {
      const bytes = await findIn(snapshot, replicaRecordKey(replicaId))
      const record = bytes === undefined ? undefined : decodeReplicaRecord(bytes)
      if (record?.kind !== 'live') return undefined
      const { descriptor, appliedIndex: index, appliedTerm: term } = record
      const { version, confVersion } = descriptor.epoch
      if (version < epoch.version || confVersion < epoch.confVersion) return undefined
      const dedupTable = (await findIn(snapshot, dedupKey(replicaId))) ?? new Uint8Array(0)
      const onClosed = (): boolean => this.#outgoing.delete(outgoing!)
      outgoing = new OutgoingSnapshot(snapshot, { descriptor, index, term, safePoint }, dedupTable, onClosed)
      this.#outgoing.add(outgoing)
      return outgoing
    } finally {
      if (outgoing === undefined) await snapshot.close()
    }
  }

  stage(replicaId: ReplicaId): StagedSnapshot {
    const { writers, engine } = this.#options
    this.#staged.get(replicaId)?.abandon()
    const put = (chunk: Uint8Array, number: number): Promise<void> =>
      writers.enqueue(() => {
        const batch = engine.batch()
        batch.put(stagedKey(replicaId, number), chunk)
        return writers.write(batch)
      })
    const onAbandoned = (): void => {
      if (this.#staged.get(replicaId) !== staged) return
      this.#staged.delete(replicaId)
      // The writer records a failure itself.
      writers.enqueue(() => this.#deleteIn(stagedSpan(replicaId))).catch(() => undefined)
    }
    const staged = new StagedSnapshot(replicaId, put, onAbandoned)
    this.#staged.set(replicaId, staged)
    return staged
  }

  isInstalling(replicaId: ReplicaId): boolean {
    return this.#installing.has(replicaId)
  }

  async install(staged: StagedSnapshot, absorbed: readonly LiveReplica[]): Promise<ReplicaState> {
    this.#installing.add(staged.replicaId)
    try {
      return await this.#install(staged, absorbed)
    } finally {
      this.#installing.delete(staged.replicaId)
    }
  }

  async #install(staged: StagedSnapshot, absorbed: readonly LiveReplica[]): Promise<ReplicaState> {
    const { catalog, writers, engine } = this.#options
    const { replicaId, head, dedupTable } = staged
    assert(staged.isComplete && head !== undefined, 'a snapshot is all there before it is installed')
    assert(this.#staged.get(replicaId) === staged, 'nothing else was staged for the replica')
    this.#staged.delete(replicaId)
    const { descriptor, index: appliedIndex, term: appliedTerm } = head
    const checksum = dedupTable.length === 0 ? 0 : dedupChecksum(dedupTable)
    const record = { replicaId, descriptor, appliedIndex, appliedTerm, dedupChecksum: checksum }
    const live = catalog.live.get(replicaId)
    const before = live === undefined ? absorbed : [live, ...absorbed]
    const clears = coverOf([descriptor, ...before.map((one) => one.descriptor)])
    const installing: InstallingRecord = { kind: 'installing', ...record, clears }
    if (live === undefined) catalog.assertCreatable([installing], absorbed)
    else {
      assert(appliedIndex > live.appliedIndex && !live.sealed, 'the applied index never goes back')
      assert(live.descriptor.rangeId === descriptor.rangeId, 'a snapshot is of the replica’s range')
      catalog.assertDisjoint([installing], absorbed)
      live.sealed = true
    }
    for (const going of absorbed) going.sealed = true
    await writers.enqueue(async () => {
      await this.#options.flush()
      const batch = engine.batch()
      const removed = absorbed.map((going) => ({ kind: 'removed', replicaId: going.replicaId }) as const)
      for (const going of removed) batch.delete(dedupKey(going.replicaId))
      const records = catalog.stage(batch, [installing, ...removed])
      await writers.write(batch)
      catalog.commit(records)
      for (const going of removed) catalog.live.delete(going.replicaId)
    })
    return this.#finish(installing, live)
  }

  async close(): Promise<void> {
    for (const outgoing of [...this.#outgoing]) await outgoing.close()
  }

  /** Steps 3 and 4. Safe to repeat after a crash. */
  async #finish(installing: InstallingRecord, live: LiveReplica | undefined): Promise<ReplicaState> {
    const { catalog, writers, engine } = this.#options
    const { clears, ...indexes } = installing
    const { replicaId } = indexes
    await this.#deleteAll(dataSpan(clears))
    await this.#deleteAll(historySpan(clears))
    await this.#deleteAll(idempotencySpan(clears))
    const { head, bytes, hasHistory } = await this.#putRows(installing)
    const record: LiveRecord = { ...indexes, kind: 'live' }
    const dedupTable = bytes.length === 0 ? new DedupTable() : DedupTable.decode(bytes)
    return writers.enqueue(async () => {
      const batch = engine.batch()
      catalog.safePoint = Math.max(catalog.safePoint, head.safePoint)
      const records = catalog.stage(batch, [record])
      if (bytes.length === 0) batch.delete(dedupKey(replicaId))
      else batch.put(dedupKey(replicaId), bytes)
      await feedDeletes(batch, engine, stagedSpan(replicaId))
      await writers.write(batch)
      catalog.commit(records)
      this.#options.onInstalled(hasHistory)
      const fresh = liveReplica(record, dedupTable)
      const replica = live === undefined ? fresh : Object.assign(live, fresh)
      catalog.live.set(replicaId, replica)
      return replica
    })
  }

  async #putRows({
    replicaId,
    descriptor,
  }: InstallingRecord): Promise<{ head: SnapshotHead; bytes: Uint8Array; hasHistory: boolean }> {
    const { writers, engine, expiries } = this.#options
    const decoder = new SnapshotDecoder()
    let hasHistory = false
    const snapshot = engine.snapshot()
    const iterator = snapshot.iterate({ ...stagedSpan(replicaId), reverse: false })
    try {
      for (;;) {
        const [entry] = await iterator.next(1)
        if (entry === undefined) break
        const [, chunk] = entry
        decoder.add(chunk)
        const put = (): Promise<void> => {
          const batch = engine.batch()
          for (const [key, value] of readRows(chunk, descriptor)) {
            batch.put(key, value)
            if (isHistory(key)) {
              hasHistory = true
              continue
            }
            if (isIdempotencyKey(key)) {
              this.#options.idempotency.onPut(0)
              continue
            }
            const expiresAt = expiryOfStored(value)
            if (expiresAt !== undefined) expiries.put(batch, keyOfData(key), expiresAt)
          }
          return writers.write(batch)
        }
        await this.#step(() => writers.enqueue(put))
      }
    } finally {
      await iterator.close()
      await snapshot.close()
    }
    const { head } = decoder
    if (!decoder.isComplete || head === undefined) {
      throw new CordilleraError('CORRUPT', { detail: `the snapshot of replica ${replicaId} is not all there any more` })
    }
    return { head, bytes: decoder.dedupTable, hasHistory }
  }

  async #deleteAll(span: Span): Promise<void> {
    const { writers } = this.#options
    // Resume after the deleted keys, because their tombstones slow iterators down.
    for (let start: string | undefined = span.start; start !== undefined; ) {
      const rest: Span = { start, end: span.end }
      start = await this.#step(() => writers.enqueue(() => this.#deleteIn(rest, DELETED_MAX)))
    }
  }

  #step<T>(step: () => Promise<T>): Promise<T> {
    return this.#isOpen ? paced(this.#options.clock, step, SNAPSHOT_PAUSE_MS_MAX) : step()
  }

  /** Deletes up to `max` rows in a writer task. Returns where to resume, if any may be left. */
  async #deleteIn(span: Span, max?: number): Promise<string | undefined> {
    const { engine, writers } = this.#options
    const batch = engine.batch()
    const { count, end } = await feedDeletes(batch, engine, span, max)
    if (count > 0) await writers.write(batch)
    return count === max ? end : undefined
  }
}

async function findIn(snapshot: EngineSnapshot, key: Key): Promise<Uint8Array | undefined> {
  const iterator = snapshot.iterate({ start: key, end: `${key}\x00`, reverse: false })
  try {
    const [row] = await iterator.next(1)
    return row?.[1]
  } finally {
    await iterator.close()
  }
}

/** The smallest span that contains all the given spans. */
function coverOf(spans: readonly Span[]): Span {
  const [first, ...others] = spans as [Span, ...Span[]]
  return others.reduce((cover, { start, end }) => {
    const isLonger = cover.end !== null && (end === null || end > cover.end)
    return { start: start < cover.start ? start : cover.start, end: isLonger ? end : cover.end }
  }, first)
}
