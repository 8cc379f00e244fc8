import {
  assert,
  CordilleraError,
  type CurrentProtocol,
  type LogIndex,
  type ReplicaId,
  type Term,
  type Version,
} from '@cordillera/base'
import { type Descriptor, RangeMetadata, SafePoint, type Span, spansOverlap } from '@cordillera/ranges'
import { metadataKey, REPLICA_RECORDS, replicaRecordKey, STORE_RECORD_KEY } from './engine/engine-keys.js'
import type { EngineWriteQueue } from './engine/engine-write-queue.js'
import { chunksOf, firstRows } from './engine/read-rows.js'
import type { EngineBatch, StateEngine } from './engine/state-engine.js'
import {
  decodeReplicaRecord,
  decodeStoreRecord,
  encodeReplicaRecord,
  encodeStoreRecord,
  type InstallingRecord,
  type LiveRecord,
  metadataChecksum,
  type ReplicaRecord,
  recordChecksum,
} from './records.js'

/** A replica of this store. Indexes never go back; `flushedIndex <= appliedIndex`. */
export interface ReplicaState {
  readonly replicaId: ReplicaId
  readonly descriptor: Descriptor
  readonly appliedIndex: LogIndex
  readonly appliedTerm: Term
  /** The applied index that survives a crash. Replay must start right after it. */
  readonly flushedIndex: LogIndex
  /** The caller updates it for each entry before calling `StateStore.apply`. */
  readonly metadata: RangeMetadata
  /** Its staged snapshot was damaged after the old rows were gone. It is empty and must not run. */
  readonly isLost?: boolean
}

export type ReplicaIdentity = Pick<ReplicaState, 'replicaId' | 'descriptor'>

export interface NewReplica extends ReplicaIdentity {
  /** The entry after which the replica's log starts. */
  readonly applied: { readonly index: LogIndex; readonly term: Term }
}

/** The store's own, writable view of a {@link ReplicaState}. */
export interface LiveReplica extends ReplicaState {
  descriptor: Descriptor
  appliedIndex: LogIndex
  appliedTerm: Term
  flushedIndex: LogIndex
  metadata: RangeMetadata
  /** Has applied an entry since the last flush started. */
  dirty: boolean
  /** Is being removed or replaced, and must not apply entries. */
  sealed: boolean
  /** Whether it is never flushed again; see `FlushControl.exclude`. */
  excluded: boolean
  /** The value of `metadata.changes` when it was last written. */
  metadataChangesWritten: number
  metadataChecksum: number
  /** The value of `metadata.dedupTable.tenMinutesAgo` at the last flush, or lower. */
  flushedTenMinutesAgo: Version
}

/**
 * A store's replicas and their durable records. The store record holds a digest of all replica
 * records, so loading detects one that is missing or stale.
 */
export class ReplicaCatalog {
  readonly live = new Map<ReplicaId, LiveReplica>()
  /** Snapshot installations that a crash interrupted. */
  readonly installing: InstallingRecord[] = []
  readonly removed = new Set<ReplicaId>()
  /** Checksums of all durable records, including tombstones. */
  readonly #checksums = new Map<ReplicaId, number>()
  #digest = 0
  /** Saved by every {@link write}. See `StateStore.safePoint`. */
  safePoint = SafePoint.ZERO
  /** No history record is visible at or above this version. Saved like the safe point. */
  historyEnd: Version = 0

  constructor(readonly protocol: CurrentProtocol) {}

  /** Reads and verifies the records, or initializes an empty engine. Throws `CORRUPT`. */
  static async load(engine: StateEngine, protocol: CurrentProtocol): Promise<ReplicaCatalog> {
    const catalog = new ReplicaCatalog(protocol)
    const stored = engine.get(STORE_RECORD_KEY)
    if (stored === undefined) {
      const rows = await firstRows(engine, { start: '', end: null }, 1)
      if (rows.length > 0) throw corrupt('the store record is missing')
      // Write the record now. A crash could otherwise leave other rows without it.
      await catalog.write(engine.batch(), [])
      return catalog
    }
    for await (const rows of chunksOf(engine, REPLICA_RECORDS)) {
      for (const [key, bytes] of rows) catalog.#loadRecord(key, bytes, engine)
    }
    const { count, digest, safePoint, historyEnd } = decodeStoreRecord(stored)
    catalog.safePoint = safePoint
    catalog.historyEnd = historyEnd
    if (count !== catalog.#checksums.size || digest !== catalog.#digest) {
      throw corrupt('its replica records do not match the store record')
    }
    return catalog
  }

  get isEmpty(): boolean {
    return this.#checksums.size === 0
  }

  /** Whether the replica is live, removed or being installed. */
  knows(replicaId: ReplicaId): boolean {
    return this.live.has(replicaId) || this.#checksums.has(replicaId)
  }

  hasRecord(replicaId: ReplicaId): boolean {
    return this.#checksums.has(replicaId)
  }

  /** Returns the writable view of a replica that a caller has passed to the store. */
  own(replica: ReplicaState): LiveReplica {
    const live = this.live.get(replica.replicaId)
    assert(live !== undefined && live === replica, 'the replica belongs to this store')
    return live
  }

  /** Asserts that the ids are unused and the spans are free. */
  assertCreatable(added: readonly ReplicaIdentity[], absorbed: readonly ReplicaState[] = []): void {
    const ids = new Set<ReplicaId>()
    for (const { replicaId } of added) {
      assert(!this.knows(replicaId) && !ids.has(replicaId), 'a replica id is never used again')
      ids.add(replicaId)
    }
    this.assertDisjoint(added, absorbed)
  }

  /** Asserts that no replicas overlap once `changed` are in place and `absorbed` are gone. */
  assertDisjoint(changed: readonly ReplicaIdentity[], absorbed: readonly ReplicaState[] = []): void {
    const ids = new Set([...changed, ...absorbed].map(({ replicaId }) => replicaId))
    const others = [...this.live.values()].filter(({ replicaId }) => !ids.has(replicaId))
    const spans: Span[] = [...others, ...changed].map(({ descriptor }) => descriptor)
    spans.sort((a, b) => (a.start < b.start ? -1 : 1))
    for (let i = 1; i < spans.length; i++) {
      assert(!spansOverlap(spans[i - 1]!, spans[i]!), 'replicas of one store never overlap')
    }
  }

  /**
   * Adds the records and a matching store record to the batch, and writes it. Calls must not
   * overlap. An open store passes its `writer`, so that a failure stops the store.
   */
  async write(batch: EngineBatch, records: readonly ReplicaRecord[], writer?: EngineWriteQueue): Promise<void> {
    const checksums = new Map<ReplicaId, number>()
    let digest = this.#digest
    let count = this.#checksums.size
    for (const record of records) {
      const bytes = encodeReplicaRecord(record, this.protocol.current)
      const checksum = recordChecksum(bytes)
      const before = this.#checksums.get(record.replicaId)
      if (before === undefined) count++
      digest = (digest - (before ?? 0) + checksum) >>> 0
      checksums.set(record.replicaId, checksum)
      if (record.kind === 'removed') batch.delete(metadataKey(record.replicaId))
      batch.put(replicaRecordKey(record.replicaId), bytes)
    }
    const { safePoint, historyEnd } = this
    batch.put(STORE_RECORD_KEY, encodeStoreRecord({ count, digest, safePoint, historyEnd }, this.protocol.current))
    await (writer === undefined ? batch.write() : writer.write(batch))
    for (const [replicaId, checksum] of checksums) this.#checksums.set(replicaId, checksum)
    this.#digest = digest
    for (const { kind, replicaId } of records) {
      if (kind !== 'removed') continue
      this.removed.add(replicaId)
      this.live.delete(replicaId)
    }
  }

  #loadRecord(key: string, bytes: Uint8Array, engine: StateEngine): void {
    const record = decodeReplicaRecord(bytes)
    if (replicaRecordKey(record.replicaId) !== key) throw corrupt('a replica record is stored under the wrong key')
    const checksum = recordChecksum(bytes)
    this.#checksums.set(record.replicaId, checksum)
    this.#digest = (this.#digest + checksum) >>> 0
    if (record.kind === 'removed') this.removed.add(record.replicaId)
    if (record.kind === 'installing') this.installing.push(record)
    if (record.kind === 'live') this.live.set(record.replicaId, liveReplica(record, readMetadata(engine, record)))
  }
}

export function newRecord({ replicaId, descriptor, applied: { index, term } }: NewReplica): LiveRecord {
  return { kind: 'live', replicaId, descriptor, appliedIndex: index, appliedTerm: term, metadataChecksum: 0 }
}

export function liveReplica(record: LiveRecord, metadata: RangeMetadata): LiveReplica {
  const { replicaId, descriptor, appliedIndex, appliedTerm } = record
  return {
    replicaId,
    descriptor,
    appliedIndex,
    appliedTerm,
    flushedIndex: appliedIndex,
    metadata,
    dirty: false,
    sealed: false,
    excluded: false,
    metadataChangesWritten: metadata.changes,
    metadataChecksum: record.metadataChecksum,
    flushedTenMinutesAgo: metadata.dedupTable.tenMinutesAgo,
  }
}

/**
 * Returns the encoded metadata, or undefined if it is unchanged. Updates `metadataChecksum` and
 * marks the table as written, so the caller must store the returned bytes.
 */
export function takeChangedMetadata(replica: LiveReplica, protocol: number): Uint8Array | undefined {
  const { metadata } = replica
  if (metadata.changes === replica.metadataChangesWritten) return undefined
  const bytes = metadata.encode(protocol)
  replica.metadataChangesWritten = metadata.changes
  replica.flushedTenMinutesAgo = metadata.dedupTable.tenMinutesAgo
  replica.metadataChecksum = metadataChecksum(bytes)
  return bytes
}

function readMetadata(engine: StateEngine, record: LiveRecord): RangeMetadata {
  if (record.metadataChecksum === 0) return new RangeMetadata()
  const bytes = engine.get(metadataKey(record.replicaId))
  if (bytes === undefined || metadataChecksum(bytes) !== record.metadataChecksum) {
    throw corrupt(`the metadata of replica ${record.replicaId} does not match its record`)
  }
  return RangeMetadata.decode(bytes)
}

function corrupt(why: string): CordilleraError {
  return new CordilleraError('CORRUPT', { detail: `the state database is damaged: ${why}` })
}
