import { Buffer } from 'node:buffer'
import type { CurrentProtocol, Key, LogIndex, ReplicaId, Term } from '@cordillera/base'
import { type Descriptor, decodeStoredValue, encodeStoredValue, RangeMetadata, spansOverlap } from '@cordillera/ranges'
import { ChecksummedEngine } from './engine/checksummed-engine.js'
import {
  CHANGES,
  dataKey,
  HISTORY,
  isData,
  isHistory,
  metadataKey,
  REPLICA_RECORDS,
  STORE_RECORD_KEY,
} from './engine/engine-keys.js'
import { chunksOf } from './engine/read-rows.js'
import { tryVerifyRow } from './engine/row-checksum.js'
import type { EngineBatch, StateEngine } from './engine/state-engine.js'
import { readSupersededAt } from './mvcc-history.js'
import { decodeReplicaRecord, decodeStoreRecord, type LiveRecord, metadataChecksum, tombstone } from './records.js'
import { ReplicaCatalog, type ReplicaIdentity } from './replica-catalog.js'

export interface EngineRepair {
  /** The replicas that the engine should have, according to the store's other files. */
  readonly replicas: readonly ReplicaIdentity[]
  readonly removed: readonly ReplicaId[]
  readonly protocol: CurrentProtocol
  /** The keys of the id counters, each with a lower bound on its value. */
  readonly counters: ReadonlyMap<Key, number>
  /** The descriptor to store for a replica. Its record may be outdated. */
  descriptorOf(replica: ReplicaIdentity): Descriptor
  /** The last entry that the replica's log has dropped. */
  compacted(replicaId: ReplicaId): { readonly index: LogIndex; readonly term: Term }
}

export interface RepairedRows {
  readonly kept: number
  readonly damaged: number
}

/**
 * Makes a damaged engine openable. Values may be lost, and old ones may reappear. Use it only
 * after the operator has accepted the loss, and quarantine the replicas that may have peers.
 */
export async function repairEngine(engine: StateEngine, repair: EngineRepair): Promise<RepairedRows> {
  const rows = await removeDamagedRows(engine)
  const checked = await ChecksummedEngine.open(engine, { acceptsLoss: true })
  const records: LiveRecord[] = []
  const removed = new Set<ReplicaId>()
  for await (const chunk of chunksOf(checked, REPLICA_RECORDS)) {
    for (const [, bytes] of chunk) {
      const record = decodeReplicaRecord(bytes)
      if (record.kind === 'live') records.push(record)
      else removed.add(record.replicaId)
    }
  }
  for (const { replicaId, descriptor } of repair.replicas) {
    if (records.some((one) => one.replicaId === replicaId || spansOverlap(one.descriptor, descriptor))) continue
    if (removed.has(replicaId)) continue
    records.push({ kind: 'live', replicaId, descriptor, appliedIndex: 0, appliedTerm: 0, metadataChecksum: 0 })
  }
  for (const replicaId of repair.removed) removed.add(replicaId)
  const batch = checked.batch()
  await checked.deleteSpan(batch, CHANGES)
  const catalog = new ReplicaCatalog(repair.protocol)
  const store = checked.get(STORE_RECORD_KEY)
  if (store !== undefined) catalog.safePoint = decodeStoreRecord(store).safePoint
  for await (const chunk of chunksOf(checked, HISTORY)) {
    for (const [, bytes] of chunk) catalog.historyEnd = Math.max(catalog.historyEnd, readSupersededAt(bytes))
  }
  const repaired = records.map((record): LiveRecord => {
    const { replicaId } = record
    const { index, term } = repair.compacted(replicaId)
    const applied = index > record.appliedIndex ? { appliedIndex: index, appliedTerm: term } : {}
    const metadata = checked.get(metadataKey(replicaId))
    const isIntact = metadata !== undefined && metadataChecksum(metadata) === record.metadataChecksum
    if (!isIntact) batch.delete(metadataKey(replicaId))
    return {
      ...record,
      ...applied,
      descriptor: repair.descriptorOf(record),
      metadataChecksum: isIntact ? stopRecording(batch, replicaId, metadata, repair.protocol) : 0,
    }
  })
  for (const { replicaId } of records) removed.delete(replicaId)
  for (const [key, least] of repair.counters) {
    const stored = checked.get(dataKey(key))
    const found = stored && decodeStoredValue(stored)
    const value = Math.max(least, Number(found === undefined ? 0 : Buffer.from(found.value).toString()) || 0)
    batch.put(dataKey(key), encodeStoredValue(found?.version ?? 1, Buffer.from(String(value + SPARE_NUMBERS))))
  }
  await catalog.write(batch, [...repaired, ...Array.from(removed, tombstone)])
  // Rewrites tables that have damaged blocks.
  await engine.compact({ start: '', end: '\x7f' })
  return rows
}

/** No watch may continue across lost writes. Returns the new checksum of the metadata. */
function stopRecording(
  batch: EngineBatch,
  replicaId: ReplicaId,
  stored: Uint8Array,
  protocol: CurrentProtocol,
): number {
  const table = RangeMetadata.decode(stored)
  table.recording = undefined
  const bytes = table.encode(protocol.current)
  batch.put(metadataKey(replicaId), bytes)
  return metadataChecksum(bytes)
}

/** Skips numbers whose allocation may have been lost. */
const SPARE_NUMBERS = 1_000

async function removeDamagedRows(engine: StateEngine): Promise<RepairedRows> {
  let kept = 0
  let damaged = 0
  for await (const rows of chunksOf(engine, { start: '', end: null })) {
    const batch = engine.batch()
    for (const [key, row] of rows) {
      const value = tryVerifyRow(key, row)
      // An empty row of data or history is a tombstone among lost keys.
      if (value !== undefined && !((isData(key) || isHistory(key)) && value.length === 0)) kept++
      else {
        damaged++
        batch.delete(key)
      }
    }
    await batch.write()
  }
  return { kept, damaged }
}
