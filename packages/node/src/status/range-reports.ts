import type { NodeId, RangeId, ReplicaId } from '@cordillera/base'
import type { Epoch } from '@cordillera/ranges'

/** One replica's view of its range. */
export interface NodeRangeReport {
  readonly rangeId: RangeId
  readonly epoch: Epoch
  readonly replicaId: ReplicaId
  readonly isLeader: boolean
  /** 0 if no leader is known. */
  readonly leader: NodeId
  readonly leaderlessMs: number
  readonly term: number
  readonly commitIndex: number
  readonly appliedIndex: number
  readonly lastIndex: number
  readonly readsPerSec: number
  readonly writesPerSec: number
  /** Null in a report on health, unless this is the leader and has measured it. */
  readonly bytes: number | null
}

/**
 * Reports travel as rows of numbers. Thousands of objects with named members would take far longer
 * to decode and validate. A later release may append numbers to a row.
 */
export function encodeRangeReport(report: NodeRangeReport): number[] {
  const { rangeId, epoch, replicaId, isLeader, leader, leaderlessMs, term } = report
  const { commitIndex, appliedIndex, lastIndex, readsPerSec, writesPerSec, bytes } = report
  return [
    rangeId,
    epoch.version,
    epoch.confVersion,
    replicaId,
    Number(isLeader),
    leader,
    leaderlessMs,
    term,
    commitIndex,
    appliedIndex,
    lastIndex,
    readsPerSec,
    writesPerSec,
    bytes ?? -1,
  ]
}

const ROW_LENGTH = 14

export function isRangeRow(row: unknown): row is number[] {
  return Array.isArray(row) && row.length >= ROW_LENGTH && row.every(Number.isFinite)
}

export function decodeRangeReport(row: readonly number[]): NodeRangeReport {
  return {
    rangeId: row[0]!,
    epoch: { version: row[1]!, confVersion: row[2]! },
    replicaId: row[3]!,
    isLeader: row[4] === 1,
    leader: row[5]!,
    leaderlessMs: row[6]!,
    term: row[7]!,
    commitIndex: row[8]!,
    appliedIndex: row[9]!,
    lastIndex: row[10]!,
    readsPerSec: row[11]!,
    writesPerSec: row[12]!,
    bytes: row[13]! < 0 ? null : row[13]!,
  }
}
