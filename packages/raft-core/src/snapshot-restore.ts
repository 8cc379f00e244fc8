import { assert, type LogIndex, NONE, type Term } from '@cordillera/base'
import { onConfiguration } from './conf-change.js'
import type { Configuration } from './configuration.js'
import { becomeFollower } from './elections.js'
import { acceptAfterSync } from './follower.js'
import type { RaftState } from './raft-state.js'

/**
 * A snapshot replaces the log up to its index (paper, figure 13). The host transfers it and
 * installs it atomically. It contains only committed state, so the sender and the sender's term do
 * not matter. Later log entries are kept only if the log has the snapshot's last entry.
 */
export interface SnapshotMetadata {
  /** The last entry that the snapshot covers. */
  readonly index: LogIndex
  readonly term: Term
  /** The configuration as of that entry. */
  readonly configuration: Configuration
}

export function tryBeginRestore(state: RaftState, index: LogIndex, term: Term): boolean {
  if (state.isRestoring || state.role.kind !== 'follower' || index <= state.commitIndex) return false
  assert(state.appliedIndex === state.deliveredIndex, 'delivered entries must be applied before a restore')
  state.isRestoring = true
  if (term > state.term) becomeFollower(state, term, NONE)
  return true
}

export function finishRestore(state: RaftState, { index, term, configuration }: SnapshotMetadata): boolean {
  assert(state.isRestoring && state.role.kind !== 'leader', 'a restore must be in progress')
  const { log } = state
  assert(term <= state.outbox.writtenTerm, 'the term must be written before the snapshot is installed')
  const isKept = log.termAt(index) === term
  assert(isKept || state.commitIndex < index, 'a snapshot must agree with committed entries')
  if (!isKept) log.restart(index, term)
  state.commitIndex = Math.max(state.commitIndex, index)
  state.deliveredIndex = index
  state.appliedIndex = index
  state.applyingBytes = 0
  log.onApplied(index)
  state.isRestoring = false
  onConfiguration(state, configuration)
  if (state.leader !== NONE) acceptAfterSync(state, state.leader, index)
  return !isKept
}
