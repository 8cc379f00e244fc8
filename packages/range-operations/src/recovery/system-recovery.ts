import type { Key, NodeId, RangeId, ReplicaId, Version } from '@cordillera/base'
import { type RangeRecovery, systemKey, TIMESTAMPS_PER_MS } from '@cordillera/ranges'
import { decodeOracleRecord, encodeOracleRecord, ORACLE_KEY, type OracleRecord } from '@cordillera/timestamps'
import { decodeRecoveries, RECOVERIES_KEY } from './recoveries.js'

/**
 * The first rows of a recovered system range. Its last replica may lack acknowledged writes. So
 * timestamps, ids and versions, which must never go back, also take into account what all reachable
 * stores have seen.
 */

/** A store's view of the cluster. */
export interface SeenByStore {
  /** The newest timestamp that it has used or heard of. */
  readonly timestamp: Version
  /** The highest id of each kind. */
  readonly rangeId: RangeId
  readonly replicaId: ReplicaId
  readonly nodeId: NodeId
  /** Every recovery that it knows of. */
  readonly recoveries: readonly RangeRecovery[]
}

/** The names under which `IdAllocator` keeps the next id of each kind. */
const ID_NAMES = ['range', 'replica', 'node', 'operator', 'merge'] as const

/**
 * The lost nodes may have had later timestamps than any reachable store. So the next one is this
 * far above all known ones. Entries with a TTL may expire this much earlier.
 */
const TIMESTAMPS_UNSEEN = 10_000 * TIMESTAMPS_PER_MS
/** The same margin for ids. It is small for node ids, because people type them. */
const IDS_UNSEEN = 2 ** 20
const NODE_IDS_UNSEEN = 1_000

export interface SystemRows {
  /** The version of the first row. The others have the versions after it. */
  readonly timestamp: Version
  readonly rows: readonly (readonly [Key, Uint8Array])[]
  /** The recoveries in the rows. */
  readonly recoveries: readonly RangeRecovery[]
}

/**
 * The distance by which ids skip ahead in a recovery from this node. It depends on the node. If the
 * first survivor is lost too, a second recovery that knows nothing of the first then has other ids.
 */
export function idsUnseen(nodeId: NodeId): number {
  return nodeId * IDS_UNSEEN
}

/**
 * `valuesOf` returns all values of the key in the surviving replica: the applied one, and those in
 * the rest of its log. `seen` has the reports of all reachable stores, including this one.
 */
export function rowsAfterRecovery(
  valuesOf: (key: Key) => readonly Uint8Array[],
  seen: readonly SeenByStore[],
  recovery: RangeRecovery,
): SystemRows {
  const known = [...valuesOf(RECOVERIES_KEY).map(decodeRecoveries), ...seen.map((store) => store.recoveries)]
  const byVersion = new Map([...known.flat(), recovery].map((one) => [one.version, one]))
  const recoveries = [...byVersion.values()].sort((a, b) => a.version - b.version)
  const record = valuesOf(ORACLE_KEY).flatMap(oracleRecord).reduce(newerRecord, NO_RECORD)
  const timestamp = 1 + TIMESTAMPS_UNSEEN + Math.max(record.bound, ...seen.map((store) => store.timestamp))
  const highest = (kind: 'rangeId' | 'replicaId' | 'nodeId'): number => Math.max(...seen.map((store) => store[kind]))
  const highestIds = {
    range: highest('rangeId'),
    replica: Math.max(highest('replicaId'), recovery.successor),
    node: highest('nodeId'),
    operator: 0,
    merge: 0,
  }
  const rows: [Key, Uint8Array][] = ID_NAMES.map((name) => {
    const key = systemKey('next', name)
    const unseen = name === 'node' ? NODE_IDS_UNSEEN : idsUnseen(recovery.nodeId)
    return [key, text(String(Math.max(highestIds[name], ...valuesOf(key).map(numberIn)) + unseen))]
  })
  rows.push([RECOVERIES_KEY, text(JSON.stringify(recoveries))])
  // The next oracle begins above this bound, which also leaves room for the versions of these rows.
  rows.push([ORACLE_KEY, encodeOracleRecord({ ...record, bound: timestamp + rows.length })])
  return { timestamp, rows, recoveries }
}

/** Empty if the value is damaged. Then only the reports of the stores count. */
function oracleRecord(value: Uint8Array): OracleRecord[] {
  try {
    return [decodeOracleRecord(value)]
  } catch {
    return []
  }
}

function newerRecord(a: OracleRecord, b: OracleRecord): OracleRecord {
  return b.bound > a.bound ? b : a
}

function numberIn(value: Uint8Array): number {
  const id = Number(new TextDecoder().decode(value))
  return Number.isSafeInteger(id) ? id : 0
}

function text(value: string): Uint8Array {
  return new TextEncoder().encode(value)
}

const NO_RECORD: OracleRecord = { bound: 0, safePoint: 0, hasClients: false, holders: [] }
