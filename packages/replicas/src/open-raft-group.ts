import { assert, CordilleraError, type Random, type ReplicaId } from '@cordillera/base'
import { type HardState, RaftGroup } from '@cordillera/raft-core'
import type { GroupLog, RaftLog, ReplicaState, StateStore } from '@cordillera/storage'
import { SPLIT_BASE } from './entry-applier.js'
import { configurationOf } from './membership.js'
import type { ReplicasLimits } from './replicas-options.js'

/**
 * The Raft group of a replica as its log and its state say together.
 *
 * The state may be ahead of the log, which then begins again there. It may also have lost its last
 * flushes, if the log still has the entries since then (see {@link isOutdated}). If the state has a
 * later term than the log, the result is `DIRECTORY_INVALID`. A term is durable in the log before
 * its entries are applied, so the log must have lost its end. A vote or acknowledged entries may be
 * lost with it.
 */
export function openRaftGroup(
  state: ReplicaState,
  log: GroupLog,
  { random, limits }: { readonly random: Random; readonly limits: ReplicasLimits },
): RaftGroup {
  const { descriptor, replicaId } = state
  if (state.appliedTerm > log.hardState.term) {
    throw new CordilleraError('DIRECTORY_INVALID', {
      detail: `the log is older than the state database: range ${descriptor.rangeId} has applied an entry of term ${state.appliedTerm}, its log ends in term ${log.hardState.term}. The log lost its end, or an older copy was put back. Empty the directory`,
    })
  }
  // Ahead of it, or on another branch: a snapshot was installed, and the log had no time to begin again behind it.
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
    electionTimeoutTicks: limits.electionTimeoutTicks,
    heartbeatIntervalTicks: limits.heartbeatIntervalTicks,
    inflightMessagesMax: limits.inflightMessagesMax,
    inflightBytesMax: limits.inflightBytesMax,
    appendBytesMax: limits.appendBytesMax,
    committedBytesMax: limits.committedBytesMax,
    uncommittedBytesMax: limits.uncommittedBytesMax,
  })
}

/**
 * Whether the state lacks entries that the log has already dropped. This happens if an old state
 * database was restored, or if it has lost its last writes.
 */
export function isOutdated(state: ReplicaState, log: GroupLog): boolean {
  return log.compactedIndex > state.appliedIndex
}

/** Nobody else could decide anything in its range. */
export function isAlone({ descriptor, replicaId: own }: Pick<ReplicaState, 'descriptor' | 'replicaId'>): boolean {
  return descriptor.replicas.every(({ type, replicaId }) => type === 'learner' || replicaId === own)
}

/**
 * A replica that has applied nothing since its range was cut out of another one. Its state can be durable before its group is: a
 * group that is not there has promised nothing, because promises leave behind the flush that makes it durable.
 */
export function isRightHalf({ appliedIndex, appliedTerm }: ReplicaState): boolean {
  return appliedIndex === SPLIT_BASE.index && appliedTerm === SPLIT_BASE.term
}

/** The group of a right half, whose log begins behind {@link SPLIT_BASE}. */
export function beginSplitLog(log: RaftLog, replicaId: ReplicaId): void {
  const { index, term } = SPLIT_BASE
  const group = log.createGroup(replicaId)
  group.append([], { term, vote: 0, commitIndex: 0 })
  group.reset(index, term)
}

/**
 * Removes the logs of replicas that were destroyed. Logs of other replicas that are not in the state stay, with their votes and
 * entries. Such a replica comes when a split, which is in the left half's log, applies again, or by a snapshot.
 */
export function forgetOrphans(log: RaftLog, state: StateStore): void {
  for (const replicaId of [...log.groups.keys()]) {
    if (!state.replicas.has(replicaId) && !state.mayCreate(replicaId)) log.removeGroup(replicaId)
  }
}
