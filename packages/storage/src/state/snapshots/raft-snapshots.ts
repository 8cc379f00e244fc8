import { assert, CordilleraError, type Key, keyAfter, NO_BYTES, type ReplicaId } from '@cordillera/base'
import { type Epoch, expiryOfStored, RangeMetadata, type Span } from '@cordillera/ranges'
import {
  isData,
  isHistory,
  isIdempotencyKey,
  keyOfData,
  metadataKey,
  RANGE_COLUMNS,
  replicaRecordKey,
  STAGED,
  stagedKey,
  stagedSpan,
} from '../engine/engine-keys.js'
import { chunksOf, firstRowsIn } from '../engine/read-rows.js'
import type { Flusher, StoreDeps } from '../flush/flusher.js'
import { readSupersededAt } from '../history.js'
import { decodeReplicaRecord, type InstallingRecord, type LiveRecord, metadataChecksum, tombstone } from '../records.js'
import { type LiveReplica, liveReplica, type ReplicaState } from '../replica-catalog.js'
import { OutgoingSnapshot } from './outgoing-snapshot.js'
import { readRows, SnapshotDecoder } from './snapshot-codec.js'
import { StagedSnapshot } from './staged-snapshot.js'

const DELETES_PER_STEP = 512

/**
 * Reads and installs Raft snapshots. Installation is atomic, although it takes many batches:
 *
 * 1. Stage the chunks in the engine. A restart discards them.
 * 2. Set the replica's record to `installing`. From here on, a restart finishes the job.
 * 3. Delete the old rows and write the new ones, in small batches with pauses.
 * 4. In one batch, set the record to `live`, write the metadata and delete the chunks.
 */
export class RaftSnapshots {
  readonly #deps: StoreDeps
  readonly #flusher: Flusher
  readonly #staged = new Map<ReplicaId, StagedSnapshot>()
  readonly #outgoing = new Set<OutgoingSnapshot>()
  readonly #installing = new Map<ReplicaId, StagedSnapshot>()

  constructor(deps: StoreDeps, flusher: Flusher) {
    this.#deps = deps
    this.#flusher = flusher
  }

  /** Finishes interrupted installations and deletes all other staged chunks. */
  async recover(): Promise<void> {
    const { catalog } = this.#deps
    for (const record of catalog.installing.splice(0)) await this.#finish(record, undefined)
    await this.#deleteAll(STAGED)
  }

  /** See `StateStore.openSnapshot`. */
  async open({ replicaId, descriptor: { epoch } }: ReplicaState, isBackground: boolean): Promise<OutgoingSnapshot> {
    const flushed = await this.#openFlushed(replicaId, epoch)
    if (flushed !== undefined) return flushed
    return this.#deps.writer.enqueue(async () => {
      await this.#flusher.flushNow(0, isBackground)
      const fresh = await this.#openFlushed(replicaId, epoch)
      if (fresh === undefined) throw new CordilleraError('CLOSED', { detail: 'the replica is being replaced' })
      return fresh
    })
  }

  /**
   * Returns undefined unless the engine has the replica at `epoch` or later. There is no need to
   * wait for the writer, because every change to a live replica is one atomic batch.
   */
  async #openFlushed(replicaId: ReplicaId, epoch: Epoch): Promise<OutgoingSnapshot | undefined> {
    const { engine, catalog } = this.#deps
    const snapshot = engine.snapshot()
    // At least as high as any safe point that history was collected for.
    const { safePoint } = catalog
    const get = async (key: Key): Promise<Uint8Array | undefined> =>
      (await firstRowsIn(snapshot, { start: key, end: keyAfter(key) }, 1))[0]?.[1]
    let outgoing: OutgoingSnapshot | undefined
    try {
      const bytes = await get(replicaRecordKey(replicaId))
      const record = bytes === undefined ? undefined : decodeReplicaRecord(bytes)
      if (record?.kind !== 'live') return undefined
      const { descriptor, appliedIndex: index, appliedTerm: term } = record
      const { version, confVersion } = descriptor.epoch
      if (version < epoch.version || confVersion < epoch.confVersion) return undefined
      const metadata = (await get(metadataKey(replicaId))) ?? NO_BYTES
      const onClosed = (): boolean => this.#outgoing.delete(outgoing!)
      outgoing = new OutgoingSnapshot(
        snapshot,
        { descriptor, index, term, safePoint },
        metadata,
        onClosed,
        catalog.protocol.current,
      )
      this.#outgoing.add(outgoing)
      return outgoing
    } finally {
      if (outgoing === undefined) await snapshot.close()
    }
  }

  stage(replicaId: ReplicaId): StagedSnapshot {
    const { writer, engine } = this.#deps
    this.#staged.get(replicaId)?.abandon()
    const put = (chunk: Uint8Array, number: number): Promise<void> =>
      writer.enqueue(() => {
        const batch = engine.batch()
        batch.put(stagedKey(replicaId, number), chunk)
        return writer.write(batch)
      })
    const onAbandoned = (): void => {
      if (this.#staged.get(replicaId) !== staged) return
      this.#staged.delete(replicaId)
      // The writer records a failure itself.
      writer.enqueue(() => this.#deleteIn(stagedSpan(replicaId))).catch(() => undefined)
    }
    const staged = new StagedSnapshot(replicaId, put, onAbandoned)
    this.#staged.set(replicaId, staged)
    return staged
  }

  isInstalling(replicaId: ReplicaId): boolean {
    return this.#installing.has(replicaId)
  }

  async install(staged: StagedSnapshot, absorbed: readonly LiveReplica[]): Promise<ReplicaState> {
    this.#installing.set(staged.replicaId, staged)
    try {
      return await this.#install(staged, absorbed)
    } finally {
      this.#installing.delete(staged.replicaId)
    }
  }

  async #install(staged: StagedSnapshot, absorbed: readonly LiveReplica[]): Promise<ReplicaState> {
    const { catalog, writer, engine, pending, memtables } = this.#deps
    const { replicaId, head, metadata } = staged
    assert(staged.isComplete && head !== undefined, 'a snapshot is complete before it is installed')
    assert(this.#staged.get(replicaId) === staged, 'nothing else was staged for the replica')
    this.#staged.delete(replicaId)
    const { descriptor, index: appliedIndex, term: appliedTerm } = head
    const checksum = metadata.length === 0 ? 0 : metadataChecksum(metadata)
    const record = { replicaId, descriptor, appliedIndex, appliedTerm, metadataChecksum: checksum }
    const live = catalog.live.get(replicaId)
    const before = live === undefined ? absorbed : [live, ...absorbed]
    const clears = coverOf([descriptor, ...before.map((one) => one.descriptor)])
    const installing: InstallingRecord = { kind: 'installing', ...record, clears }
    if (live === undefined) catalog.assertCreatable([installing], absorbed)
    else {
      assert(appliedIndex > live.appliedIndex && !live.sealed, 'the applied index never goes back')
      assert(live.descriptor.rangeId === descriptor.rangeId, 'a snapshot belongs to the replica’s range')
      catalog.assertDisjoint([installing], absorbed)
      live.sealed = true
    }
    for (const replica of absorbed) replica.sealed = true
    await writer.enqueue(async () => {
      // Only the replaced replicas can have writes to the span in the memtables.
      if (before.some((replica) => pending.concerns(replica))) await this.#flusher.flushNow()
      const tombstones = absorbed.map((replica) => tombstone(replica.replicaId))
      await catalog.write(engine.batch(), [installing, ...tombstones], writer)
      if (before.length > 0) memtables.dropCache()
    })
    return this.#finish(installing, live)
  }

  async close(): Promise<void> {
    for (const outgoing of [...this.#outgoing]) await outgoing.close()
  }

  /** Steps 3 and 4. Safe to repeat after a crash. */
  async #finish(installing: InstallingRecord, live: LiveReplica | undefined): Promise<ReplicaState> {
    const { catalog, writer, engine } = this.#deps
    const { clears, ...indexes } = installing
    const { replicaId } = indexes
    for (const { spanOf } of RANGE_COLUMNS) await this.#deleteAll(spanOf(clears))
    const { head, bytes, historyEnd } = await this.#putRows(installing)
    const record: LiveRecord = { ...indexes, kind: 'live' }
    const metadata = bytes.length === 0 ? new RangeMetadata() : RangeMetadata.decode(bytes)
    return writer.enqueue(async () => {
      const batch = engine.batch()
      catalog.safePoint = Math.max(catalog.safePoint, head.safePoint)
      if (bytes.length === 0) batch.delete(metadataKey(replicaId))
      else batch.put(metadataKey(replicaId), bytes)
      await engine.deleteSpan(batch, stagedSpan(replicaId))
      if (metadata.recording !== undefined) this.#deps.changes.putGap(batch, metadata.recording, live)
      if (historyEnd > 0) this.#deps.history.onPut(historyEnd)
      await catalog.write(batch, [record], writer)
      const fresh = liveReplica(record, metadata)
      const replica = live === undefined ? fresh : Object.assign(live, fresh)
      catalog.live.set(replicaId, replica)
      return replica
    })
  }

  /** Verifies the staged chunks again, because the engine may have lost some. */
  async #putRows({ replicaId, descriptor }: InstallingRecord) {
    const { writer, engine, expiries, idempotency } = this.#deps
    const decoder = new SnapshotDecoder()
    let historyEnd = 0
    for await (const [row] of chunksOf(engine, stagedSpan(replicaId), 1)) {
      const [, chunk] = row!
      decoder.add(chunk)
      await this.#step(() => {
        const batch = engine.batch()
        for (const [key, value] of readRows(chunk, descriptor)) {
          batch.put(key, value)
          if (isHistory(key)) historyEnd = Math.max(historyEnd, readSupersededAt(value))
          if (isIdempotencyKey(key)) idempotency.onPut(0)
          const expiresAt = isData(key) ? expiryOfStored(value) : undefined
          if (expiresAt !== undefined) expiries.put(batch, keyOfData(key), expiresAt)
        }
        return writer.write(batch)
      })
    }
    const { head } = decoder
    if (!decoder.isComplete || head === undefined) {
      throw new CordilleraError('CORRUPT', { detail: `the staged snapshot of replica ${replicaId} is incomplete` })
    }
    return { head, bytes: decoder.metadata, historyEnd }
  }

  async #deleteAll(span: Span): Promise<void> {
    // Resume after the deleted keys, because their tombstones slow iterators down.
    for (let start: string | undefined = span.start; start !== undefined; ) {
      const rest: Span = { start, end: span.end }
      start = await this.#step(() => this.#deleteIn(rest, DELETES_PER_STEP))
    }
  }

  #step<T>(task: () => Promise<T>): Promise<T> {
    const { background, writer } = this.#deps
    const isRepair = [...this.#installing.values()].some(({ priority }) => priority === 'repair')
    return background.run(isRepair ? 'repair' : 'normal', () => writer.enqueue(task))
  }

  /** Deletes about `max` rows in a writer task. Returns where to resume, if any may be left. */
  async #deleteIn(span: Span, max = Infinity): Promise<string | undefined> {
    const { engine, writer } = this.#deps
    const batch = engine.batch()
    const { count, next } = await engine.deleteSpan(batch, span, max)
    if (count > 0) await writer.write(batch)
    return count >= max ? next : undefined
  }
}

/** The smallest span that contains all the given spans. */
function coverOf(spans: readonly Span[]): Span {
  return spans.reduce((cover, { start, end }) => {
    const isLonger = cover.end !== null && (end === null || end > cover.end)
    return { start: start < cover.start ? start : cover.start, end: isLonger ? end : cover.end }
  })
}
