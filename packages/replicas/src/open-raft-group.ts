import { assert, CordilleraError, type LogIndex, type ReplicaId, type Term } from '@cordillera/base'
import { type HardState, RaftGroup } from '@cordillera/raft-core'
import { SYSTEM_RANGE_ID } from '@cordillera/ranges'
import type { GroupLog, MultiRaftLog, ReplicaRecordStore, ReplicaState } from '@cordillera/storage'
import { configurationOf } from './membership.js'
import type { MultiRaftOptions } from './multi-raft-options.js'

/**
 * The log of a split's right half starts after this imaginary entry. No log contains it, so a store
 * that never applies the split needs a snapshot.
 */
export const SPLIT_BASE: { readonly index: LogIndex; readonly term: Term } = { index: 1, term: 1 }

/**
 * At this value, under 2 % of a range's log records are for its commit index. A larger one would
 * save little, and leave more entries to apply after an election or a recovery.
 */
const UNWRITTEN_COMMITS_MAX = 64

/**
 * Opens a Raft group from its log and its state. Either one may be ahead of the other.
 *
 * Throws `DIRECTORY_INVALID` if the state has a later term than the log. A term is durable before
 * its entries apply, so the log must have lost its end, and perhaps a vote or acknowledged entries.
 */
export function openRaftGroup(
  state: ReplicaState,
  log: GroupLog,
  { random, limits, protocol }: Pick<MultiRaftOptions, 'random' | 'limits' | 'protocol'>,
): RaftGroup {
  const { descriptor, replicaId } = state
  if (state.appliedTerm > log.hardState.term) {
    throw new CordilleraError('DIRECTORY_INVALID', {
      detail: `the log is older than the state database: range ${descriptor.rangeId} has applied an entry of term ${state.appliedTerm}, but its log ends in term ${log.hardState.term}. The log lost its end, or an older copy was put back. Empty the directory`,
    })
  }
  // A crash can fall between installing a snapshot and resetting the log.
  if (log.termAt(state.appliedIndex) !== state.appliedTerm) log.reset(state.appliedIndex, state.appliedTerm)
  const hardState: HardState = {
    ...log.hardState,
    commitIndex: Math.max(log.hardState.commitIndex, state.appliedIndex),
  }
  assert(log.compactedIndex <= state.appliedIndex, 'the log still holds everything that the state does not')
  return new RaftGroup({
    replicaId,
    configuration: configurationOf(descriptor),
    log,
    hardState,
    appliedIndex: state.appliedIndex,
    random,
    protocol,
    electionTimeoutTicks: limits.electionTimeoutTicks,
    heartbeatIntervalTicks: limits.heartbeatIntervalTicks,
    inflightMessagesMax: limits.inflightMessagesMax,
    inflightBytesMax: limits.inflightBytesMax,
    appendBytesMax: limits.appendBytesMax,
    committedBytesMax: limits.committedBytesMax,
    uncommittedBytesMax: limits.uncommittedBytesMax,
    // `RecoveryDecisionApplier` reads the local system range after a restart, even if it has no
    // leader.
    unwrittenCommitsMax: descriptor.rangeId === SYSTEM_RANGE_ID ? 0 : UNWRITTEN_COMMITS_MAX,
  })
}

/**
 * Whether the state lacks entries that the log has already dropped. This happens if an old state
 * database was restored, or if it has lost its last writes.
 */
export function isOutdated(state: ReplicaState, log: GroupLog): boolean {
  return log.compactedIndex > state.appliedIndex
}

/**
 * Whether the range has no other replica, not even a learner. Only such a replica may decide about
 * damage by itself.
 *
 * A flushed descriptor is good enough for this, because a learner's first snapshot follows a flush.
 * It is not for {@link isSoleVoter}: the learner's promotion may be only in the log.
 */
export function isAlone({ descriptor, replicaId: own }: Pick<ReplicaState, 'descriptor' | 'replicaId'>): boolean {
  return descriptor.replicas.every(({ replicaId }) => replicaId === own)
}

/** Whether the range has no other voter. */
export function isSoleVoter({ descriptor, replicaId: own }: Pick<ReplicaState, 'descriptor' | 'replicaId'>): boolean {
  return descriptor.replicas.every(({ type, replicaId }) => type === 'learner' || replicaId === own)
}

/**
 * Whether the replica has applied nothing since a split created it. Its state can become durable
 * before its log does. That is safe, because it sends no vote or acknowledgement until then.
 */
export function isRightHalf({ appliedIndex, appliedTerm }: ReplicaState): boolean {
  return appliedIndex === SPLIT_BASE.index && appliedTerm === SPLIT_BASE.term
}

/**
 * Whether a crash interrupted {@link beginSplitLog}. Its records can fall into two batches, so the
 * group may exist without a term. A range that is still at version 1 did not come from a split.
 */
export function isPartialSplitLog(state: ReplicaState, log: GroupLog): boolean {
  return isRightHalf(state) && state.descriptor.epoch.version > 1 && log.hardState.term === 0 && !log.damaged
}

export function beginSplitLog(log: MultiRaftLog, replicaId: ReplicaId): void {
  const { index, term } = SPLIT_BASE
  const group = log.groups.get(replicaId) ?? log.createGroup(replicaId)
  group.append([], { term, vote: 0, commitIndex: 0 })
  group.reset(index, term)
}

/**
 * The destroyed replicas that still have logs. Other logs without a state must stay as they are,
 * because a replayed split or a snapshot will bring their replica back.
 */
export function orphanedLogs(log: MultiRaftLog, records: ReplicaRecordStore): ReplicaId[] {
  return [...log.groups.keys()].filter((replicaId) => !records.live.has(replicaId) && !records.mayCreate(replicaId))
}
