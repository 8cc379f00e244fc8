import { assert, type LogIndex, NONE } from '@cordillera/base'
import type { Entry } from './entry.js'
import type { Message } from './message.js'
import { EMPTY, type RaftState } from './raft-state.js'
import type { HardState, Ready, RoleStatus } from './ready.js'
import { sendAppends, sendHeartbeats } from './replication.js'

export function hasReady(state: RaftState): boolean {
  const { outbox, role, log } = state
  if (log.hasPending || isHardStateDue(state)) return true
  if (outbox.messages.length > 0 || outbox.messagesAfterSync.length > 0) return true
  if (outbox.snapshots.length > 0) return true
  if (role.kind === 'leader' && (role.replicationDue || role.heartbeatDue)) return true
  return isDeliveryDue(state) || isRoleChangeDue(state)
}

export function takeReady(state: RaftState): Ready {
  const { outbox, role, log } = state
  const committed = takeCommitted(state)
  if (role.kind === 'leader') {
    if (role.replicationDue) {
      role.replicationDue = false
      sendAppends(state, role)
    }
    if (role.heartbeatDue) sendHeartbeats(state, role)
  }
  const hardState = takeHardState(state)
  const mustWrite = log.hasPending || hardState !== undefined
  const entries = log.takePending()
  // Even without new writes, acknowledgements must wait for earlier writes that are still in
  // flight.
  const mustSync = mustWrite || (outbox.messagesAfterSync.length > 0 && log.isSyncing)
  const ready: Ready = {
    entries,
    hardState,
    mustSync,
    syncToken: mustSync ? ++outbox.lastSyncToken : 0,
    messages: mustSync ? outbox.messages : joined(outbox.messages, outbox.messagesAfterSync),
    messagesAfterSync: mustSync ? outbox.messagesAfterSync : EMPTY,
    committed,
    load: takeLoad(state),
    snapshots: outbox.snapshots,
    roleChange: takeRoleChange(state),
  }
  if (mustSync) log.beginSync(ready.syncToken)
  if (role.kind === 'candidate' && hardState !== undefined) role.voteSyncToken = ready.syncToken
  outbox.messages = EMPTY
  outbox.messagesAfterSync = EMPTY
  outbox.snapshots = EMPTY
  return ready
}

/** The next committed, locally durable entries. Requests a load if they are not in memory. */
function takeCommitted(state: RaftState): readonly Entry[] {
  if (!isDeliveryDue(state)) return EMPTY
  const { log, outbox, role } = state
  const { committedBytesMax } = state.options
  const from = state.deliveredIndex + 1
  const to = deliverableIndex(state)
  const entries = log.slice(from, to, committedBytesMax)
  if (entries === undefined) {
    outbox.load = { from, to, bytesMax: committedBytesMax }
    outbox.loadPeer = NONE
    outbox.applyWaitsForLoad = true
    return EMPTY
  }
  assert(entries.length > 0 && entries[0]!.index === from, 'the log must return the requested entries')
  for (let i = 0; i < entries.length; i++) {
    const { index, bytes } = entries[i]!
    state.applyingBytes += bytes.length
    if (role.kind === 'leader' && index > role.termStartIndex) role.uncommittedBytes -= bytes.length
  }
  state.deliveredIndex = entries[entries.length - 1]!.index
  return entries
}

function deliverableIndex(state: RaftState): LogIndex {
  return Math.min(state.commitIndex, state.log.durableIndex)
}

function isDeliveryDue(state: RaftState): boolean {
  return (
    state.deliveredIndex < deliverableIndex(state) &&
    state.applyingBytes < state.options.committedBytesMax &&
    !state.outbox.applyWaitsForLoad &&
    !state.isRestoring
  )
}

function isHardStateDue({ outbox, term, vote }: RaftState): boolean {
  return outbox.writtenTerm !== term || outbox.writtenVote !== vote
}

/**
 * Whether the commit index must be written along with new entries. It may lag over commands, which
 * the next leader commits again. It must not lag over other entries, because a replica needs its
 * configuration before there is a leader. See decision 0006.
 */
function isCommitDue({ outbox, log, commitIndex, options }: RaftState): boolean {
  const mayLag = outbox.writtenCommit >= log.onlyCommandsAfter
  return commitIndex - outbox.writtenCommit > (mayLag ? options.unwrittenCommitsMax : 0)
}

/** A new commit index alone causes no write. It waits for entries, a term or a vote. */
function takeHardState(state: RaftState): HardState | undefined {
  const { outbox, log, term, vote, commitIndex } = state
  if (!isHardStateDue(state) && !(log.hasPending && isCommitDue(state))) return undefined
  outbox.writtenTerm = term
  outbox.writtenVote = vote
  outbox.writtenCommit = commitIndex
  return { term, vote, commitIndex }
}

function takeLoad({ outbox }: RaftState): Ready['load'] {
  const { load } = outbox
  if (load === undefined) return undefined
  outbox.load = undefined
  // Dropping the request is safe, because it is made again after `onLoaded`.
  if (outbox.isLoading) return undefined
  outbox.isLoading = true
  outbox.lastLoadPeer = outbox.loadPeer
  return load
}

function isRoleChangeDue(state: RaftState): boolean {
  const { outbox, role, term, leader } = state
  return outbox.reportedRole !== role.kind || outbox.reportedTerm !== term || outbox.reportedLeader !== leader
}

function takeRoleChange(state: RaftState): RoleStatus | undefined {
  if (!isRoleChangeDue(state)) return undefined
  const { outbox, role, term, leader } = state
  outbox.reportedRole = role.kind
  outbox.reportedTerm = term
  outbox.reportedLeader = leader
  return { role: role.kind, term, leader }
}

function joined(first: Message[], second: Message[]): Message[] {
  if (second.length === 0) return first
  return first.length === 0 ? second : first.concat(second)
}
