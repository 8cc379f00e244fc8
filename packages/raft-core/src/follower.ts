import { assert, type LogIndex, type ReplicaId } from '@cordillera/base'
import { becomeFollower } from './elections.js'
import type { Entry } from './entry.js'
import type { AppendReply, AppendRequest, Heartbeat } from './message.js'
import type { RaftState } from './raft-state.js'

/**
 * The follower's side of AppendEntries (paper, figure 2 and 5.3). An acknowledgement waits until
 * all entries accepted so far are durable. A rejection is sent at once.
 */

/** The caller has checked that the request has the current term. */
export function onAppendRequest(state: RaftState, request: AppendRequest): void {
  follow(state, request.from)
  const { log } = state
  const { from, prevIndex, prevTerm, entries } = request
  if (prevIndex < state.commitIndex) {
    // A stale or duplicate request. The logs agree up to our commit index.
    acceptAfterSync(state, from, state.commitIndex)
    return
  }
  if (log.termAt(prevIndex) !== prevTerm) {
    const hintIndex = log.findByTerm(prevIndex, prevTerm)
    const hintTerm = log.termAt(hintIndex) ?? 0
    state.send(appendReply(state, from, false, prevIndex, { hintIndex, hintTerm }))
    return
  }
  const lastNewIndex = prevIndex + entries.length
  const firstNew = firstMissing(state, prevIndex, entries)
  if (firstNew < entries.length) {
    assert(entries[firstNew]!.index > state.commitIndex, 'committed entries must not be replaced')
    log.replace(entries, firstNew)
  }
  raiseCommit(state, Math.min(request.commitIndex, lastNewIndex))
  acceptAfterSync(state, from, lastNewIndex)
}

/** The caller has checked that the heartbeat has the current term. */
export function onHeartbeat(state: RaftState, heartbeat: Heartbeat): void {
  follow(state, heartbeat.from)
  raiseCommit(state, heartbeat.commitIndex)
  const { log } = state
  if (heartbeat.quiesce && log.lastIndex === heartbeat.commitIndex && log.lastTerm === state.term) {
    state.quiescent = true
    return
  }
  state.send({ kind: 'heartbeat-reply', from: state.id, to: heartbeat.from, term: state.term })
}

/**
 * Sends our term to a leader of an earlier term, which makes it step down. With pre-vote and
 * CheckQuorum, this is the only way for a replica whose term is ahead to rejoin the group.
 */
export function refuseFormerLeader(state: RaftState, from: ReplicaId): void {
  state.send(appendReply(state, from, false, 0))
}

function follow(state: RaftState, leader: ReplicaId): void {
  const { role } = state
  assert(role.kind !== 'leader', 'a term must have only one leader')
  // Finding a leader also resets a shortened or postponed election timeout.
  if (role.kind !== 'follower' || role.leader !== leader) {
    becomeFollower(state, state.term, leader)
    return
  }
  state.electionElapsedTicks = 0
}

function raiseCommit(state: RaftState, index: LogIndex): void {
  if (index <= state.commitIndex) return
  assert(index <= state.log.lastIndex, 'the log must still have the entries it acknowledged')
  state.commitIndex = index
}

/** The position in `entries` of the first one that our log lacks or conflicts with. */
function firstMissing(state: RaftState, prevIndex: LogIndex, entries: readonly Entry[]): number {
  const { log } = state
  let at = 0
  for (; at < entries.length; at++) {
    const { index, term } = entries[at]!
    assert(index === prevIndex + 1 + at, 'appended entries must be contiguous')
    if (log.termAt(index) !== term) break
  }
  return at
}

/** Queues an acknowledgement. Consecutive ones collapse into the one with the highest index. */
export function acceptAfterSync(state: RaftState, to: ReplicaId, index: LogIndex): void {
  const waiting = state.outbox.messagesAfterSync
  // Reading index -1 would take a slow path in V8.
  const last = waiting.length === 0 ? undefined : waiting[waiting.length - 1]
  if (last?.kind === 'append-reply' && last.to === to && last.term === state.term) {
    if (last.index >= index) return
    waiting.pop()
  }
  state.sendAfterSync(appendReply(state, to, true, index))
}

const NO_HINT = { hintIndex: 0, hintTerm: 0 }

function appendReply(
  state: RaftState,
  to: ReplicaId,
  accepted: boolean,
  index: LogIndex,
  { hintIndex, hintTerm } = NO_HINT,
): AppendReply {
  return { kind: 'append-reply', from: state.id, to, term: state.term, accepted, index, hintIndex, hintTerm }
}
