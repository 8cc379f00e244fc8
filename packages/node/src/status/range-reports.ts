import type { Infer } from '@cordillera/rpc'
import * as v from 'valibot'

const column = v.custom<number[]>((value) => Array.isArray(value) && value.every(Number.isFinite))

/**
 * A node's replicas as parallel arrays. Thousands of small objects would be slow to decode. They
 * would also live long enough to reach the old generation, and cause full garbage collections.
 */
export type RangeReports = Infer<typeof rangeReportsSchema>
export const rangeReportsSchema = v.pipe(
  v.object({
    rangeId: column,
    version: column,
    confVersion: column,
    replicaId: column,
    /** 1 or 0. */
    isLeader: column,
    leaderlessMs: column,
    term: column,
    commitIndex: column,
    appliedIndex: column,
    lastIndex: column,
    readsPerSec: column,
    writesPerSec: column,
    /** -1 if it is unknown. */
    bytes: column,
  }),
  v.check((columns) => Object.values(columns).every(({ length }) => length === columns.rangeId.length)),
)

/** One replica's view of its range. */
export interface NodeRangeReport {
  readonly replicaId: number
  readonly isLeader: boolean
  /** How long the replica has been without a leader, or 0. */
  readonly leaderlessMs: number
  readonly term: number
  readonly commitIndex: number
  readonly appliedIndex: number
  readonly lastIndex: number
  readonly readsPerSec: number
  readonly writesPerSec: number
  /** Null unless the node measured it for this report, or for a heartbeat as the leader. */
  readonly bytes: number | null
}

export function rangeReportAt(reports: RangeReports, at: number): NodeRangeReport {
  const bytes = reports.bytes[at]!
  return {
    replicaId: reports.replicaId[at]!,
    isLeader: reports.isLeader[at] === 1,
    leaderlessMs: reports.leaderlessMs[at]!,
    term: reports.term[at]!,
    commitIndex: reports.commitIndex[at]!,
    appliedIndex: reports.appliedIndex[at]!,
    lastIndex: reports.lastIndex[at]!,
    readsPerSec: reports.readsPerSec[at]!,
    writesPerSec: reports.writesPerSec[at]!,
    bytes: bytes < 0 ? null : bytes,
  }
}
