import {
  assert,
  assertShorter,
  ELECTION_TIMEOUT_TICKS,
  type LogIndex,
  NONE,
  type ReplicaId,
  type Term,
} from '@cordillera/base'
import { isVoter, peersOf } from './configuration.js'
import { ENTRY_HEADER_BYTES, EntryType, sealEntry } from './entry.js'
import type { TimeoutNow, VoteReply, VoteRequest } from './message.js'
import { PeerProgress } from './progress.js'
import { isQuorum, voteResult } from './quorum.js'
import type { RaftState } from './raft-state.js'
import { advanceCommit, continueTransfer } from './replication.js'
import { type Candidate, type Leader, type PreCandidate, peerOf } from './role.js'

/**
 * Elections and role changes: RequestVote (paper, figure 2), pre-vote (thesis 9.6), CheckQuorum
 * (6.2), leader stickiness (4.2.3) and the target's side of a leader transfer (3.10).
 *
 * A vote is sent or counted only once it is durable. This includes the candidate's own vote, or a
 * single voter could crash and lead the same term twice. Refusals and pre-votes promise nothing, so
 * they do not wait for the disk.
 */

/** `leader` is `NONE` if the term has no known leader. */
export function becomeFollower(state: RaftState, term: Term, leader: ReplicaId): void {
  assert(term >= state.term, 'the term must not decrease')
  if (term > state.term) {
    state.term = term
    state.vote = NONE
  }
  state.role = { kind: 'follower', leader }
  state.quiescent = false
  state.restartElectionTimer()
}

/** Starts with a pre-vote, unless the leader asked for this election. */
export function startElection(state: RaftState, isTransfer: boolean): void {
  assert(state.role.kind !== 'leader', 'a leader must not campaign')
  if (!mayCampaign(state)) return
  state.quiescent = false
  state.restartElectionTimer()
  if (isTransfer) {
    becomeCandidate(state, true)
    return
  }
  const role: PreCandidate = { kind: 'pre-candidate', votes: new Map(), refused: [] }
  state.role = role
  requestVotes(state, state.term + 1, true, false)
  countVote(state, role, state.id, true)
}

/**
 * A replica must first apply every configuration change that it knows to be committed. Otherwise an
 * obsolete set of voters could elect it. It tries again on the next tick.
 */
function mayCampaign(state: RaftState): boolean {
  const { configuration, id, isRestoring, log, appliedIndex, commitIndex } = state
  if (!isVoter(configuration, id) || isRestoring) return false
  return appliedIndex === commitIndex || !log.mayChangeBetween(appliedIndex, commitIndex)
}

function becomeCandidate(state: RaftState, isTransfer: boolean): void {
  state.term++
  state.vote = state.id
  state.role = { kind: 'candidate', votes: new Map(), voteSyncToken: 0 }
  state.restartElectionTimer()
  requestVotes(state, state.term, false, isTransfer)
}

function requestVotes(state: RaftState, term: Term, pre: boolean, transfer: boolean): void {
  const { lastIndex, lastTerm } = state.log
  for (const to of peersOf(state.configuration, state.id)) {
    const request: VoteRequest = {
      kind: 'vote-request',
      from: state.id,
      to,
      term,
      pre,
      lastIndex,
      lastTerm,
      transfer,
      ...committedOf(state),
    }
    if (pre) state.send(request)
    else state.sendAfterSync(request)
  }
}

function becomeLeader(state: RaftState): void {
  const { id, log } = state
  const termStartIndex = log.lastIndex + 1
  const leader: Leader = {
    kind: 'leader',
    peers: peersOf(state.configuration, id).map((peer) => new PeerProgress(peer, termStartIndex)),
    termStartIndex,
    lastChangeIndex: termStartIndex,
    matchOf: (voter) => (voter === id ? log.durableIndex : (peerOf(leader, voter)?.matchIndex ?? 0)),
    uncommittedBytes: 0,
    heartbeatElapsedTicks: 0,
    heartbeatDue: false,
    replicationDue: true,
    transfer: undefined,
  }
  state.role = leader
  state.restartElectionTimer()
  log.append(
    sealEntry(
      state.term,
      termStartIndex,
      EntryType.empty,
      new Uint8Array(ENTRY_HEADER_BYTES),
      state.options.protocol?.current,
    ),
  )
}

/** Whether to ignore vote requests because the leader was heard recently (thesis 4.2.3). */
export function isLeaderSticky(state: RaftState): boolean {
  return state.leader !== NONE && state.electionElapsedTicks < state.options.electionTimeoutTicks
}

/** The request has the current term, or is a pre-vote for a later one. */
export function onVoteRequest(state: RaftState, request: VoteRequest): void {
  const { from, pre, term, lastIndex, lastTerm } = request
  const { log } = state
  const isUpToDate = lastTerm > log.lastTerm || (lastTerm === log.lastTerm && lastIndex >= log.lastIndex)
  const isFree = state.vote === from || (state.vote === NONE && state.leader === NONE) || (pre && term > state.term)
  if (!isUpToDate || !isFree) {
    refuseVote(state, request)
    // A pre-vote for the current term is stale: that election has already started.
    if (!isUpToDate && pre && term > state.term) campaignSoon(state)
    return
  }
  if (pre) {
    if (winsTieBreak(state, request)) refuseVote(state, request)
    else state.send(voteReply(state, from, term, pre, true))
    return
  }
  state.vote = from
  state.restartElectionTimer()
  state.sendAfterSync(voteReply(state, from, state.term, pre, true))
}

/**
 * Two simultaneous pre-votes could both succeed and then split the real vote. With equal terms and
 * logs, the lower id therefore refuses its rival. It does so only once per rival and only for a few
 * ticks, so a pre-candidate that cannot win, or has stopped ticking, does not block the others.
 */
function winsTieBreak({ role, log, id, term, electionElapsedTicks }: RaftState, rival: VoteRequest): boolean {
  const { from, lastIndex, lastTerm } = rival
  if (role.kind !== 'pre-candidate' || id > from || electionElapsedTicks >= TIE_BREAK_TICKS) return false
  const isEqual = rival.term === term + 1 && lastTerm === log.lastTerm && lastIndex === log.lastIndex
  if (!isEqual || role.refused.includes(from)) return false
  role.refused.push(from)
  return true
}

/** How long a pre-candidate refuses a rival, to break a tie. */
const TIE_BREAK_TICKS = 4
// One that cannot win stops refusing before the next election.
assertShorter(TIE_BREAK_TICKS, ELECTION_TIMEOUT_TICKS)

/**
 * Shortens the timeout of a leaderless follower that has refused a candidate with an older log.
 * With three voters and one down, only this replica can win. In larger groups several replicas get
 * the same request at once, so jitter keeps them apart.
 */
function campaignSoon(state: RaftState): void {
  const { role, leader, electionElapsedTicks, electionDueTicks, configuration, options } = state
  if (role.kind !== 'follower' || leader !== NONE) return
  const rivals = Math.max(0, configuration.voters.length - 3)
  const dueTicks = electionElapsedTicks + 1 + options.random.below(1 + 2 * rivals)
  state.electionDueTicks = Math.min(electionDueTicks, dueTicks)
}

/** The refusal carries our term, so that a candidate in an old term can catch up. */
export function refuseVote(state: RaftState, request: VoteRequest): void {
  const { pre, from } = request
  state.send(voteReply(state, from, state.term, pre, false))
}

function voteReply(state: RaftState, to: ReplicaId, term: Term, pre: boolean, granted: boolean): VoteReply {
  return { kind: 'vote-reply', from: state.id, to, term, pre, granted, ...committedOf(state) }
}

function committedOf({ log, commitIndex }: RaftState): { commitIndex: LogIndex; commitTerm: Term } {
  return { commitIndex, commitTerm: log.termAt(commitIndex)! }
}

/**
 * Adopts the sender's commit index if our log has that entry. By Log Matching, we then have all
 * earlier entries too. This holds whatever term the sender is in.
 */
export function learnCommit(state: RaftState, { commitIndex, commitTerm }: VoteRequest | VoteReply): void {
  if (state.role.kind === 'leader' || commitIndex <= state.commitIndex) return
  if (state.log.termAt(commitIndex) === commitTerm) state.commitIndex = commitIndex
}

export function onVoteReply(state: RaftState, reply: VoteReply): void {
  const { role } = state
  if (role.kind !== 'pre-candidate' && role.kind !== 'candidate') return
  const isPreVote = role.kind === 'pre-candidate'
  if (reply.pre !== isPreVote) return
  const asked = isPreVote && reply.granted ? state.term + 1 : state.term
  if (reply.term !== asked || !isVoter(state.configuration, reply.from) || role.votes.has(reply.from)) return
  countVote(state, role, reply.from, reply.granted)
}

function countVote(state: RaftState, role: PreCandidate | Candidate, from: ReplicaId, granted: boolean): void {
  role.votes.set(from, granted)
  const result = voteResult(state.configuration, role.votes)
  if (result === 'lost') becomeFollower(state, state.term, NONE)
  else if (result === 'won') {
    if (role.kind === 'pre-candidate') becomeCandidate(state, false)
    else becomeLeader(state)
  }
}

/** The leader asks us to take over. This election bypasses pre-vote and leader stickiness. */
export function onTimeoutNow(state: RaftState, message: TimeoutNow): void {
  if (state.role.kind === 'follower' && state.role.leader === message.from) startElection(state, true)
}

/**
 * On an election timeout a voter campaigns, and a learner forgets its leader. The learner's host
 * then checks whether it is still a member: it may have been removed during a partition.
 */
export function tickElection(state: RaftState): void {
  state.electionElapsedTicks++
  if (state.electionElapsedTicks < state.electionDueTicks + state.campaignDelayTicks) return
  if (isVoter(state.configuration, state.id)) startElection(state, false)
  else if (state.leader !== NONE) becomeFollower(state, state.term, NONE)
}

/** Drives the transfer timeout (thesis 3.10), CheckQuorum (6.2) and heartbeats. */
export function tickLeader(state: RaftState, leader: Leader): void {
  const { electionTimeoutTicks, heartbeatIntervalTicks } = state.options
  if (leader.transfer !== undefined && ++leader.transfer.elapsedTicks >= electionTimeoutTicks) {
    leader.transfer = undefined
  }
  // The target ignores TimeoutNow until it has applied its promotion, and writes wait meanwhile.
  if (leader.transfer?.hasReplied) continueTransfer(state, leader, peerOf(leader, leader.transfer.to)!)
  if (++state.electionElapsedTicks >= electionTimeoutTicks) {
    state.electionElapsedTicks = 0
    if (!isQuorumActive(state, leader)) {
      becomeFollower(state, state.term, NONE)
      return
    }
    for (const peer of leader.peers) peer.recentlyActive = false
  }
  if (++leader.heartbeatElapsedTicks >= heartbeatIntervalTicks) leader.heartbeatDue = true
}

export function isQuorumActive({ configuration, id }: RaftState, leader: Leader): boolean {
  return isQuorum(configuration, (voter) => voter === id || peerOf(leader, voter)?.recentlyActive === true)
}

/** Writes up to `token` are durable, so our own vote or entries now count towards a quorum. */
export function onSynced(state: RaftState, token: number): void {
  const hasAdvanced = state.log.onSynced(token)
  const { role } = state
  if (role.kind === 'leader') {
    if (hasAdvanced) advanceCommit(state, role)
  } else if (role.kind === 'candidate' && role.voteSyncToken > 0 && role.voteSyncToken <= token) {
    role.voteSyncToken = 0
    countVote(state, role, state.id, true)
  }
}
