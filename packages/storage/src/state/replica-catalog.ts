import { assert, CordilleraError, type LogIndex, type ReplicaId, type Term, type Version } from '@cordillera/base'
import { DedupTable, type Descriptor, type Span, spansOverlap } from '@cordillera/ranges'
import { dedupKey, REPLICA_RECORDS, replicaRecordKey, STORE_RECORD_KEY } from './engine-keys.js'
import {
  decodeReplicaRecord,
  decodeStoreRecord,
  dedupChecksum,
  encodeReplicaRecord,
  encodeStoreRecord,
  type InstallingRecord,
  type LiveRecord,
  type ReplicaRecord,
  recordChecksum,
} from './records.js'
import type { EngineBatch, EngineSnapshot, StateEngine } from './state-engine.js'

/** A replica of this store. Indexes never go back; `flushedIndex <= appliedIndex`. */
export interface ReplicaState {
  readonly replicaId: ReplicaId
  readonly descriptor: Descriptor
  readonly appliedIndex: LogIndex
  readonly appliedTerm: Term
  /** The applied index that survives a crash. Replay must start right after it. */
  readonly flushedIndex: LogIndex
  /** The caller updates it for each entry before calling `StateStore.apply`. */
  readonly dedupTable: DedupTable
  /** Keys deleted since the store was opened. */
  readonly deletes: number
}

export interface NewReplica {
  readonly replicaId: ReplicaId
  readonly descriptor: Descriptor
  /** The entry after which the replica's log starts. */
  readonly applied: { readonly index: LogIndex; readonly term: Term }
}

/** The store's own, writable view of a {@link ReplicaState}. */
export interface LiveReplica extends ReplicaState {
  descriptor: Descriptor
  appliedIndex: LogIndex
  appliedTerm: Term
  flushedIndex: LogIndex
  dedupTable: DedupTable
  deletes: number
  /** Has applied an entry since the last flush started. */
  advanced: boolean
  /** Is being removed or replaced, and must not apply entries. */
  sealed: boolean
  /** Whether it is never flushed again; see `StateStore.excludeFromFlushes`. */
  forsaken: boolean
  /** The value of `dedupTable.changes` when the table was last written. */
  dedupChangesWritten: number
  dedupChecksum: number
  /** `dedupTable.tenMinutesAgo` as it is durable here, or an earlier one. */
  flushedTenMinutesAgo: Version
}

/** Changes of records that were put into a batch, and count once that is durable. */
export interface StagedRecords {
  readonly checksums: ReadonlyMap<ReplicaId, number>
  readonly removed: readonly ReplicaId[]
  readonly digest: number
}

/**
 * A store's replicas and their durable records. The store record holds a digest of all replica
 * records, so loading detects one that is missing or stale.
 */
export class ReplicaCatalog {
  readonly live = new Map<ReplicaId, LiveReplica>()
  /** Snapshot installations that a crash interrupted. */
  readonly installing: InstallingRecord[] = []
  readonly removed: ReplicaId[] = []
  /** Checksums of all durable records, including tombstones. */
  readonly #checksums = new Map<ReplicaId, number>()
  #digest = 0
  /** Written with every batch. See `StateStore.safePoint`. */
  safePoint: Version = 0
  isNew = false

  /** Reads and verifies the records. Throws `CORRUPT`. */
  static async load(engine: StateEngine): Promise<ReplicaCatalog> {
    const catalog = new ReplicaCatalog()
    const stored = engine.get(STORE_RECORD_KEY)
    const snapshot = engine.snapshot()
    try {
      if (stored === undefined) await assertEmpty(snapshot)
      else await catalog.#read(snapshot, engine)
    } finally {
      await snapshot.close()
    }
    const nothing = { count: 0, digest: 0, safePoint: 0 }
    const { count, digest, safePoint } = stored === undefined ? nothing : decodeStoreRecord(stored)
    catalog.safePoint = safePoint
    catalog.isNew = stored === undefined
    if (count !== catalog.#checksums.size || digest !== catalog.#digest) {
      throw corrupt('its replica records are not those of its last batch')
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

  /** Asserts that the ids are unused and the spans are free. */
  assertCreatable(
    added: readonly Pick<LiveRecord, 'replicaId' | 'descriptor'>[],
    going: readonly Pick<ReplicaState, 'replicaId'>[] = [],
  ): void {
    const ids = new Set<ReplicaId>()
    for (const { replicaId } of added) {
      assert(!this.knows(replicaId) && !ids.has(replicaId), 'a replica id is never used again')
      ids.add(replicaId)
    }
    this.assertDisjoint(added, going)
  }

  /** Asserts that no replicas overlap once `changed` are in place and `absorbed` are gone. */
  assertDisjoint(
    changed: readonly Pick<LiveRecord, 'replicaId' | 'descriptor'>[],
    going: readonly Pick<ReplicaState, 'replicaId'>[] = [],
  ): void {
    const ids = new Set([...changed, ...going].map(({ replicaId }) => replicaId))
    const others = [...this.live.values()].filter(({ replicaId }) => !ids.has(replicaId))
    const spans: Span[] = [...others, ...changed].map(({ descriptor }) => descriptor)
    spans.sort((a, b) => (a.start < b.start ? -1 : 1))
    for (let i = 1; i < spans.length; i++) {
      assert(!spansOverlap(spans[i - 1]!, spans[i]!), 'replicas of one store never overlap')
    }
  }

  /** Puts records and the store's record that fits them into the batch. */
  stage(batch: EngineBatch, records: readonly ReplicaRecord[]): StagedRecords {
    const checksums = new Map<ReplicaId, number>()
    const removed: ReplicaId[] = []
    let digest = this.#digest
    let created = 0
    for (const record of records) {
      const bytes = encodeReplicaRecord(record)
      const checksum = recordChecksum(bytes)
      const before = this.#checksums.get(record.replicaId)
      if (before === undefined) created++
      digest = (digest - (before ?? 0) + checksum) >>> 0
      checksums.set(record.replicaId, checksum)
      if (record.kind === 'removed') removed.push(record.replicaId)
      batch.put(replicaRecordKey(record.replicaId), bytes)
    }
    batch.put(
      STORE_RECORD_KEY,
      encodeStoreRecord({ count: this.#checksums.size + created, digest, safePoint: this.safePoint }),
    )
    return { checksums, removed, digest }
  }

  /** The batch with these records is durable. */
  commit(staged: StagedRecords): void {
    for (const [replicaId, checksum] of staged.checksums) this.#checksums.set(replicaId, checksum)
    this.removed.push(...staged.removed)
    this.#digest = staged.digest
  }

  /** What the replica has applied up to there is durable; without effect on one that has gone meanwhile. */
  onFlushed(replicaId: ReplicaId, index: LogIndex): void {
    const replica = this.live.get(replicaId)
    if (replica !== undefined) replica.flushedIndex = index
  }

  async #read(snapshot: EngineSnapshot, engine: StateEngine): Promise<void> {
    const iterator = snapshot.iterate({ ...REPLICA_RECORDS, reverse: false })
    try {
      for (;;) {
        const chunk = await iterator.next(1000)
        if (chunk.length === 0) return
        for (const [key, bytes] of chunk) this.#learn(key, bytes, engine)
      }
    } finally {
      await iterator.close()
    }
  }

  #learn(key: string, bytes: Uint8Array, engine: StateEngine): void {
    const record = decodeReplicaRecord(bytes)
    if (replicaRecordKey(record.replicaId) !== key) throw corrupt('a replica record lies under the key of another')
    const checksum = recordChecksum(bytes)
    this.#checksums.set(record.replicaId, checksum)
    this.#digest = (this.#digest + checksum) >>> 0
    if (record.kind === 'removed') this.removed.push(record.replicaId)
    if (record.kind === 'installing') this.installing.push(record)
    if (record.kind === 'live') this.live.set(record.replicaId, liveReplica(record, readDedupTable(engine, record)))
  }
}

/**
 * A replica that comes to be in memory: the right half of a range that is being cut. It remembers what the whole does, and is
 * durable with the next flush, as the left half is.
 */
export function splitReplica(
  record: Pick<LiveRecord, 'replicaId' | 'descriptor' | 'appliedIndex' | 'appliedTerm'>,
  dedupTable: DedupTable,
): LiveReplica {
  const replica = liveReplica({ kind: 'live', ...record, dedupChecksum: 0 }, dedupTable.copyWithin(record.descriptor))
  return Object.assign(replica, { flushedIndex: 0, flushedTenMinutesAgo: 0, dedupChangesWritten: NEVER })
}

/** Locks and records are where their keys are: those of the other half are forgotten. To be written with the next flush. */
export function keepLeftDedupTable(left: LiveReplica): void {
  if (left.dedupTable.transactions.isEmpty) return
  left.dedupTable = left.dedupTable.copyWithin(left.descriptor)
  left.dedupChangesWritten = NEVER
}

/** What two ranges remember together, by the one that goes on; to be written with the next flush. */
export function uniteDedupTables(left: LiveReplica, right: LiveReplica): void {
  left.dedupTable = left.dedupTable.unite(right.dedupTable)
  left.flushedTenMinutesAgo = Math.min(left.flushedTenMinutesAgo, right.flushedTenMinutesAgo)
  left.dedupChangesWritten = NEVER
}

const NEVER = -1

export function liveReplica(record: LiveRecord, dedupTable: DedupTable): LiveReplica {
  const { replicaId, descriptor, appliedIndex, appliedTerm } = record
  return {
    replicaId,
    descriptor,
    appliedIndex,
    appliedTerm,
    flushedIndex: appliedIndex,
    dedupTable,
    deletes: 0,
    advanced: false,
    sealed: false,
    forsaken: false,
    dedupChangesWritten: dedupTable.changes,
    dedupChecksum: record.dedupChecksum,
    flushedTenMinutesAgo: dedupTable.tenMinutesAgo,
  }
}

/** Adds the dedup table to the batch if it has changed. Returns its checksum. */
export function stageDedupTable(batch: EngineBatch, replica: LiveReplica): number {
  const { dedupTable, replicaId } = replica
  if (dedupTable.changes === replica.dedupChangesWritten) return replica.dedupChecksum
  const bytes = dedupTable.encode()
  batch.put(dedupKey(replicaId), bytes)
  replica.dedupChangesWritten = dedupTable.changes
  replica.flushedTenMinutesAgo = dedupTable.tenMinutesAgo
  replica.dedupChecksum = dedupChecksum(bytes)
  return replica.dedupChecksum
}

/** Nothing is ever written before the record of the store: chunks of a first snapshot, of which a crash leaves some, would be. */
export async function writeFirstRecord(engine: StateEngine, catalog: ReplicaCatalog): Promise<void> {
  const batch = engine.batch()
  const staged = catalog.stage(batch, [])
  await batch.write()
  catalog.commit(staged)
}

function readDedupTable(engine: StateEngine, record: LiveRecord): DedupTable {
  if (record.dedupChecksum === 0) return new DedupTable()
  const bytes = engine.get(dedupKey(record.replicaId))
  if (bytes === undefined || dedupChecksum(bytes) !== record.dedupChecksum) {
    throw corrupt(`what replica ${record.replicaId} remembers of operations is not what its record says`)
  }
  return DedupTable.decode(bytes)
}

async function assertEmpty(snapshot: EngineSnapshot): Promise<void> {
  const iterator = snapshot.iterate({ start: '', end: null, reverse: false })
  try {
    if ((await iterator.next(1)).length > 0) throw corrupt('the record of the store is missing')
  } finally {
    await iterator.close()
  }
}

function corrupt(why: string): CordilleraError {
  return new CordilleraError('CORRUPT', { detail: `the state database cannot be trusted: ${why}` })
}
