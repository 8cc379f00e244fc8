import type { LogIndex, ReplicaId, Term } from '@cordillera/base'
import type { Entry, HardState, LogReader } from '@cordillera/raft-core'

/**
 * One Raft group's part of the shared log. Changes are visible at once and durable after the next
 * `MultiRaftLog.flush()`. Writes throw `DISK_FAILED` after a disk failure and `CLOSED` after
 * closing.
 */
export interface GroupLog extends LogReader {
  readonly replicaId: ReplicaId
  /** Initially all zero. Recovery clamps `commitIndex` to the log. */
  readonly hardState: HardState
  /** The last {@link recordFlushed} index that recovery found, or 0. */
  readonly recoveredFlushedIndex: LogIndex
  /**
   * The group has lost records. Its replica must not vote or count towards a quorum, and must be
   * replaced under a new id. The mark is durable before `MultiRaftLog.open` resolves.
   */
  readonly damaged: boolean
  /**
   * Appends contiguous entries, replacing the log from the first one's index on. That index must be
   * in `(compactedIndex, lastIndex + 1]`. Do not modify the array or the entries afterwards.
   */
  append(entries: readonly Entry[], hardState: HardState | undefined): void
  /** Drops entries through `index` but keeps its term. The state must be flushed that far. */
  compactTo(index: LogIndex): void
  /** How far the log must be compacted to fit both limits. */
  retentionIndex(entriesMax: number, bytesMax: number): LogIndex
  /** The size of the written records that hold entries after `index`. */
  bytesAfter(index: LogIndex): number
  /** Records that the state database is durable through `index`. */
  recordFlushed(index: LogIndex): void
  /** Empties the log and continues after `(index, term)`, for example after a snapshot. */
  reset(index: LogIndex, term: Term): void
  markDamaged(): void
  /**
   * Loads about `bytesMax` from disk, so that `entries(from, …)` succeeds at least until the next
   * turn. Does nothing if the entries are cached or the log changed meanwhile. If they are damaged,
   * marks the group and rejects with `LOG_DAMAGED`. Other failed reads reject with `DISK_FAILED`.
   */
  load(from: LogIndex, to: LogIndex, bytesMax: number): Promise<void>
}
