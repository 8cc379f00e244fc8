import type { Key, NodeId, RangeId, ReplicaId, Version } from '@cordillera/base'
import { type RangeRecovery, SafePoint, systemKey, TIMESTAMPS_PER_MS, WriteBlockBuilder } from '@cordillera/ranges'
import type { FirstWrite, LogTail } from '@cordillera/replicas'
import type { ReplicaState, StateStore } from '@cordillera/storage'
import { decodeOracleRecord, encodeOracleRecord, ORACLE_KEY, type OracleRecord } from '@cordillera/timestamps'
import { decodeRecoveries, RECOVERIES_KEY } from './recoveries.js'

/** The highest timestamp and ids that a store has seen, and all recoveries that it knows. */
export interface StoreHighWaterMarks {
  readonly timestamp: Version
  readonly rangeId: RangeId
  readonly replicaId: ReplicaId
  readonly nodeId: NodeId
  readonly recoveries: readonly RangeRecovery[]
}

/** The names under which `IdAllocator` keeps the next id of each kind. */
const ID_NAMES = ['range', 'replica', 'node', 'operator', 'merge'] as const

/** A margin for timestamps that only lost nodes saw. Entries may expire this much earlier. */
const TIMESTAMP_MARGIN = 10_000 * TIMESTAMPS_PER_MS
/** The same margin for ids. It is small for node ids, because people type them. */
const ID_MARGIN = 2 ** 20
/** Far more nodes than could have joined without the survivors' knowledge. */
const NODE_ID_MARGIN = 1_000

type Row = readonly [Key, Uint8Array]

interface SystemRows {
  /** The version of the first row. The others have the versions after it. */
  readonly timestamp: Version
  readonly rows: readonly Row[]
}

/** The margin depends on the node, so two recoveries unaware of each other use different ids. */
export function idMargin(nodeId: NodeId): number {
  return nodeId * ID_MARGIN
}

/** The applied value of a key, and any later values in the log. */
type ValuesOf = (key: Key) => readonly Uint8Array[]

export function valuesIn(store: Pick<StateStore, 'get'>, tail: LogTail): ValuesOf {
  return (key) => [store.get(key), ...tail.puts.filter((put) => put.key === key)].flatMap((found) => found?.value ?? [])
}

/** The first rows of a recovered system range, whose survivor may lack acknowledged writes. */
export function rowsAfterRecovery(
  valuesOf: ValuesOf,
  seen: readonly StoreHighWaterMarks[],
  recovery: RangeRecovery,
): SystemRows & Pick<StoreHighWaterMarks, 'recoveries'> {
  const known = [...valuesOf(RECOVERIES_KEY).map(decodeRecoveries), ...seen.map((store) => store.recoveries)]
  const byVersion = new Map([...known.flat(), recovery].map((one) => [one.version, one]))
  const recoveries = [...byVersion.values()].sort((a, b) => a.version - b.version)
  const successor = { timestamp: 0, rangeId: 0, replicaId: recovery.successor, nodeId: 0 }
  const listed: Row = [RECOVERIES_KEY, text(JSON.stringify(recoveries))]
  return { recoveries, ...rowsAfterLoss(valuesOf, [...seen, successor], recovery.nodeId, TIMESTAMP_MARGIN, [listed]) }
}

/** The write that follows the end of a repaired log of the system range, which has no peers. */
export function writeAfterLoss(
  store: Pick<StateStore, 'get' | 'safePoint'>,
  { descriptor, replicaId }: ReplicaState,
  tail: LogTail,
  ids: Pick<StoreHighWaterMarks, 'rangeId' | 'replicaId'>,
): FirstWrite {
  const { nodeId } = descriptor.replicas.find((member) => member.replicaId === replicaId)!
  const seen = { timestamp: Math.max(tail.newest, store.safePoint.highest), nodeId, ...ids }
  // The tail has all timestamps that are kept, so time need not jump.
  return writeOf(rowsAfterLoss(valuesIn(store, tail), [seen], nodeId, 0), descriptor.epoch.version)
}

export function writeOf({ timestamp, rows }: SystemRows, epochVersion: number): FirstWrite {
  const block = new WriteBlockBuilder(epochVersion)
  for (const [key, value] of rows) block.put(0, key, value)
  return { timestamp, block: block.take() }
}

/** Moves the next timestamp and the next ids above all that lost writes may have given out. */
function rowsAfterLoss(
  valuesOf: ValuesOf,
  seen: readonly Omit<StoreHighWaterMarks, 'recoveries'>[],
  nodeId: NodeId,
  timestampMargin: number,
  otherRows: readonly Row[] = [],
): SystemRows {
  const record = valuesOf(ORACLE_KEY).flatMap(oracleRecord).reduce(newerRecord, NO_RECORD)
  const timestamp = 1 + timestampMargin + Math.max(record.bound, ...seen.map((store) => store.timestamp))
  const highest = (kind: 'rangeId' | 'replicaId' | 'nodeId'): number => Math.max(...seen.map((store) => store[kind]))
  const highestIds = {
    range: highest('rangeId'),
    replica: highest('replicaId'),
    node: highest('nodeId'),
    operator: 0,
    merge: 0,
  }
  const rows: Row[] = ID_NAMES.map((name) => {
    const key = systemKey('next', name)
    const margin = name === 'node' ? NODE_ID_MARGIN : idMargin(nodeId)
    return [key, text(String(Math.max(highestIds[name], ...valuesOf(key).map(numberIn)) + margin))]
  })
  rows.push(...otherRows)
  // The next oracle begins above this bound, which also leaves room for the versions of these rows.
  rows.push([ORACLE_KEY, encodeOracleRecord({ ...record, bound: timestamp + rows.length })])
  return { timestamp, rows }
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

const NO_RECORD: OracleRecord = { bound: 0, safePoint: SafePoint.ZERO, clientsAt: 0, holders: [], skipped: [] }
