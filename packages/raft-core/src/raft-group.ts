import { assert, assertNever, assertShorter, type LogIndex, NONE, type ReplicaId, type Term } from '@cordillera/base'
import { autoLeaveJoint, type ConfChangeRefusal, confChangeRefusal, onConfiguration } from './conf-change.js'
import { type ConfChangeStep, type Configuration, isJoint, isVoter } from './configuration.js'
import {
  becomeFollower,
  isLeaderSticky,
  isQuorumActive,
  learnCommit,
  onSynced,
  onTimeoutNow,
  onVoteReply,
  onVoteRequest,
  refuseVote,
  startElection,
  tickElection,
  tickLeader,
} from './elections.js'
import { EntryType, sealEntry, withHeaderRoom } from './entry.js'
import { onAppendRequest, onHeartbeat, refuseFormerLeader } from './follower.js'
import type { AppendReply, AppendRequest, Message } from './message.js'
import { checkOptions, type RaftOptions } from './options.js'
import type { PeerProgress, ProgressStatus } from './progress.js'
import { isQuorum } from './quorum.js'
import { RaftState } from './raft-state.js'
import type { Ready, RoleStatus } from './ready.js'
import { onAppendReply, onHeartbeatReply, onSnapshotRequest, sendHeartbeat } from './replication.js'
import { type Leader, peerOf } from './role.js'
import { finishRestore, type SnapshotMetadata, tryBeginRestore } from './snapshot-restore.js'
import { hasReady, takeReady } from './take-ready.js'

/**
 * One replica of a Raft group: a deterministic state machine without I/O, timers or promises.
 *
 * The host feeds it messages, ticks and proposals, then drains `takeReady()` (see {@link Ready}).
 * Input that contradicts Raft's guarantees throws `InvariantViolation`. The group must not be used
 * after that.
 */
export class RaftGroup {
  readonly #state: RaftState

  constructor(options: RaftOptions) {
    checkOptions(options)
    this.#state = new RaftState(options)
  }

  /** Handles a message. Stale, duplicate and misaddressed messages are harmless. */
  step(message: Message): void {
    const state = this.#state
    if (message.to !== state.id) return
    if (state.quiescent) this.#onMessageWhileQuiescent(message)
    if (message.kind === 'vote-request' || message.kind === 'vote-reply') learnCommit(state, message)
    if (message.term > state.term) {
      if (message.kind === 'vote-request' && !message.transfer && isLeaderSticky(state)) return
      if (!isPreVoteOfLaterTerm(message)) {
        const isFromLeader = message.kind === 'append-request' || message.kind === 'heartbeat'
        becomeFollower(state, message.term, isFromLeader ? message.from : NONE)
      }
    } else if (message.term < state.term) {
      if (message.kind === 'append-request' || message.kind === 'heartbeat') refuseFormerLeader(state, message.from)
      else if (message.kind === 'vote-request') refuseVote(state, message)
      return
    }
    this.#dispatch(message)
  }

  #onMessageWhileQuiescent(message: Message): void {
    const state = this.#state
    const { id, role, leader, term } = state
    if (role.kind === 'leader') {
      if (message.kind === 'snapshot-request' || !this.tryQuiescePeer(message.from)) this.wake()
    } else if (message.term >= term && wakesFollower(message)) {
      this.wake()
      // The candidate may be unable to reach the leader, which would then stay silent and be deposed.
      if (message.kind === 'vote-request' && message.pre)
        state.send({ kind: 'heartbeat-reply', from: id, to: leader, term })
    }
  }

  #dispatch(message: Message): void {
    const state = this.#state
    const { role } = state
    switch (message.kind) {
      case 'append-request':
        onAppendRequest(state, message)
        break
      case 'append-reply':
        if (role.kind === 'leader') this.#onAppendReply(role, message)
        break
      case 'heartbeat':
        onHeartbeat(state, message)
        break
      case 'heartbeat-reply':
        if (role.kind === 'leader') onHeartbeatReply(state, role, message)
        break
      case 'vote-request':
        onVoteRequest(state, message)
        break
      case 'vote-reply':
        onVoteReply(state, message)
        break
      case 'timeout-now':
        onTimeoutNow(state, message)
        break
      case 'snapshot-request':
        if (role.kind === 'leader') onSnapshotRequest(state, role, message)
        break
      default:
        assertNever(message)
    }
  }

  #onAppendReply(role: Leader, reply: AppendReply): void {
    const state = this.#state
    // A snapshot or vote has shown the peer a commit beyond our log, so a later leader exists.
    if (reply.accepted && reply.index > state.log.lastIndex) becomeFollower(state, state.term, NONE)
    else onAppendReply(state, role, reply)
  }

  /** Advances logical time. The host need not tick a {@link quiescent} group. */
  tick(): void {
    const state = this.#state
    if (state.quiescent) return
    if (state.role.kind === 'leader') tickLeader(state, state.role)
    else tickElection(state)
  }

  /**
   * Appends an entry to the leader's log. The payload is copied, so the caller may reuse it.
   *
   * The proposal takes effect if and only if the entry applied at the returned index has the
   * returned term. Until then its outcome is unknown, even if this replica stops leading.
   */
  propose(payload: Uint8Array, type: 'command' | 'admin' = 'command'): ProposeResult {
    return this.proposeInPlace(withHeaderRoom(payload), type)
  }

  /**
   * Like {@link propose}, without the copy. The payload starts at `ENTRY_HEADER_BYTES`, because the
   * header overwrites the bytes before that. The group owns `bytes` unless it refuses the proposal.
   */
  proposeInPlace(bytes: Uint8Array, type: 'command' | 'admin' = 'command'): ProposeResult {
    assert(type === 'command' || type === 'admin', "the type of a proposal must be 'command' or 'admin'")
    const { role, leader } = this.#state
    if (role.kind !== 'leader') return { kind: 'refused', reason: 'not-leader', leader }
    return this.#append(role, EntryType[type], bytes)
  }

  /** Makes a leader send its commit index now, rather than with the next append or heartbeat. */
  announceCommit(): void {
    const { role } = this.#state
    if (role.kind === 'leader') role.heartbeatDue = true
  }

  /**
   * Like {@link propose}, for a configuration change. The group only checks `steps`, so the host
   * must encode them in `payload`. When it applies the entry, it passes the result of
   * `changeConfiguration` to {@link onConfiguration}. If that is joint, the leader appends a
   * `leave` entry, for which the host passes the result of `leaveJoint`.
   */
  proposeChange(steps: readonly ConfChangeStep[], payload: Uint8Array): ProposeResult<ConfChangeRefusal> {
    const state = this.#state
    const { role, leader } = state
    if (role.kind !== 'leader') return { kind: 'refused', reason: 'not-leader', leader }
    const reason = confChangeRefusal(state, role, steps)
    if (reason !== undefined) return { kind: 'refused', reason, leader }
    const result = this.#append(role, EntryType.change, withHeaderRoom(payload))
    if (result.kind === 'proposed') role.lastChangeIndex = result.index
    return result
  }

  #append(role: Leader, type: EntryType, bytes: Uint8Array): ProposeResult {
    const state = this.#state
    const { log } = state
    if (role.transfer?.hasReplied === true) return { kind: 'refused', reason: 'transferring', leader: state.id }
    const uncommittedBytes = role.uncommittedBytes + bytes.length
    if (uncommittedBytes > state.options.uncommittedBytesMax && role.uncommittedBytes > 0) {
      return { kind: 'refused', reason: 'overloaded', leader: state.id }
    }
    if (state.quiescent) {
      this.wake()
      // The append wakes the followers.
      role.heartbeatDue = false
    }
    role.uncommittedBytes = uncommittedBytes
    role.replicationDue = true
    const index = log.lastIndex + 1
    log.append(sealEntry(state.term, index, type, bytes, state.options.protocol?.current))
    return { kind: 'proposed', index, term: state.term }
  }

  /**
   * ReadIndex (thesis 6.4): a linearizable read waits until this index is applied, and until a
   * quorum has confirmed the leader. Unlike in etcd, the host runs that check itself, and
   * passes the answers to {@link isConfirmedByAll}.
   *
   * Undefined unless we lead and have committed an entry of our own term, because a new leader may
   * not know the true commit index.
   */
  get readIndex(): LogIndex | undefined {
    const { role, commitIndex } = this.#state
    return role.kind === 'leader' && commitIndex >= role.termStartIndex ? commitIndex : undefined
  }

  /**
   * Confirms leadership as of the moment when `peer` was in `term`. True if we lead that term and
   * form a quorum with `peer`. A later leader would have needed a vote from one of us, which would
   * have raised that voter's term. A single voter needs no peer.
   */
  isConfirmedBy(peer: ReplicaId, term: Term): boolean {
    const state = this.#state
    if (state.role.kind !== 'leader') return false
    const counts = term === state.term ? peer : NONE
    return isQuorum(state.configuration, (voter) => voter === state.id || voter === counts)
  }

  /**
   * Like {@link isConfirmedBy} for several peers that have each answered with `term`. Confirms
   * leadership as of the moment before the first was asked.
   */
  isConfirmedByAll(peers: readonly ReplicaId[], term: Term): boolean {
    const { role, configuration, id } = this.#state
    const isLeader = role.kind === 'leader' && term === this.term
    return isLeader && isQuorum(configuration, (voter) => voter === id || peers.includes(voter))
  }

  /** Call when a `change` or `leave` entry yields a new configuration, before `onApplied`. */
  onConfiguration(configuration: Configuration): void {
    onConfiguration(this.#state, configuration)
  }

  /**
   * Call when a snapshot from `Ready.snapshots` was installed, refused or lost. After the peer's
   * next reply, the leader probes it and requests another snapshot if necessary.
   */
  onSnapshotEnded(peer: ReplicaId): void {
    const { role, log } = this.#state
    const progress = role.kind === 'leader' ? peerOf(role, peer) : undefined
    if (progress?.state !== 'snapshot') return
    progress.become('probe')
    // Probe from the end of the log, because the peer may be ahead of its match index.
    progress.nextIndex = log.lastIndex + 1
    progress.paused = true
  }

  /**
   * Offers a received snapshot and returns whether the host should install it. All delivered
   * entries must be applied first. On true, delivery pauses until {@link finishRestore}. The host
   * must sync the next `Ready` before it installs the snapshot.
   */
  tryBeginRestore(index: LogIndex, term: Term): boolean {
    return tryBeginRestore(this.#state, index, term)
  }

  /**
   * Call once the snapshot is durably installed. If this returns true, the host must reset its log
   * to the snapshot's index and term before it uses the group again.
   */
  finishRestore(snapshot: SnapshotMetadata): boolean {
    return finishRestore(this.#state, snapshot)
  }

  /**
   * Hands leadership to a voter as soon as it has the whole log (thesis 3.10). Proposals are
   * refused from the target's first reply on, but reads continue. The transfer is abandoned after
   * an election timeout, or when a call names another target.
   */
  transferLeadership(to: ReplicaId): 'started' | 'refused' {
    const state = this.#state
    const { role } = state
    if (role.kind !== 'leader' || to === state.id || !isVoter(state.configuration, to)) return 'refused'
    if (role.transfer?.to === to) return 'started'
    this.wake()
    role.transfer = { to, hasReplied: false, elapsedTicks: 0 }
    const peer = peerOf(role, to)
    assert(peer !== undefined, 'the transfer target must be a peer')
    peer.forceAppend = true
    role.replicationDue = true
    return 'started'
  }

  /** Starts a pre-vote now. Does nothing on a leader or a learner. */
  campaign(): void {
    if (this.#state.role.kind !== 'leader') startElection(this.#state, false)
  }

  /**
   * Tells a follower that its leader is down. It forgets the leader, which frees it to vote. A
   * voter campaigns after 1 to 3 ticks, plus time for `turn` other voters to try first. Taking
   * turns avoids split votes.
   */
  onLeaderUnreachable(turn = 0): void {
    const state = this.#state
    if (state.role.kind !== 'follower' || state.role.leader === NONE) return
    becomeFollower(state, state.term, NONE)
    state.electionDueTicks = 1 + turn * TURN_TICKS + state.options.random.below(UNREACHABLE_JITTER_TICKS)
  }

  /** Extends the current election timeout, so that another replica can campaign first. */
  postponeElection(ticks: number): void {
    this.#state.electionDueTicks += ticks
  }

  /** Messages to `peer` may be lost. A leader probes it again and aborts any transfer to it. */
  onPeerUnreachable(peer: ReplicaId): void {
    const { role, quiescent } = this.#state
    if (role.kind !== 'leader') return
    if (role.transfer?.to === peer) role.transfer = undefined
    const progress = peerOf(role, peer)
    if (progress === undefined) return
    if (quiescent) {
      // No append is in flight. But the peer is free to vote, so it no longer supports this leader.
      progress.recentlyActive = false
      if (!isQuorumActive(this.#state, role)) this.wake()
      return
    }
    if (progress.state !== 'replicate') return
    progress.become('probe')
    role.replicationDue = true
  }

  /**
   * The host had no room for this append, and sends no later one of the same `Ready` to that peer.
   * The leader tries again after the peer's next reply.
   */
  onAppendUnsent({ to, term, prevIndex }: AppendRequest): void {
    const { role, term: ownTerm } = this.#state
    if (role.kind === 'leader' && term === ownTerm) peerOf(role, to)?.onUnsent(prevIndex)
  }

  hasReady(): boolean {
    return hasReady(this.#state)
  }

  /** Drains the pending work. The group never modifies the result afterwards. */
  takeReady(): Ready {
    return takeReady(this.#state)
  }

  /** Call, in token order, once the writes of this `Ready` and all earlier ones are durable. */
  onSynced(token: number): void {
    const state = this.#state
    assert(token > 0 && token <= state.outbox.lastSyncToken, 'a sync token must come from a Ready')
    onSynced(state, token)
  }

  /** Call once all delivered entries up to `index` are applied. */
  onApplied(index: LogIndex): void {
    const state = this.#state
    assert(index <= state.deliveredIndex, 'only delivered entries can be applied')
    if (index > state.appliedIndex) state.appliedIndex = index
    if (index === state.deliveredIndex) state.applyingBytes = 0
    state.log.onApplied(index)
    if (state.role.kind === 'leader') autoLeaveJoint(state, state.role)
  }

  /** Call once `Ready.load` is in memory. The entries must stay there until `takeReady()`. */
  onLoaded(): void {
    const { outbox, role } = this.#state
    outbox.isLoading = false
    outbox.applyWaitsForLoad = false
    if (role.kind === 'leader') role.replicationDue = true
  }

  /**
   * True on an idle leader whose whole log is durable and applied. The connected peers must have all
   * of it, and complete a quorum. They must also have replied lately, or CheckQuorum would never run.
   */
  canQuiesce(isConnected: (peer: ReplicaId) => boolean): boolean {
    const { id, role, log, commitIndex, appliedIndex, configuration, quiescent } = this.#state
    if (role.kind !== 'leader' || quiescent || isJoint(configuration)) return false
    const { lastIndex } = log
    if (commitIndex !== lastIndex || appliedIndex !== lastIndex || log.durableIndex !== lastIndex) return false
    if (log.isSyncing || role.transfer !== undefined) return false
    const isSettled = (peer: PeerProgress): boolean => peer.isCaughtUp(lastIndex) && peer.recentlyActive
    if (!role.peers.every((peer) => isSettled(peer) || !isConnected(peer.id))) return false
    return isQuorum(configuration, (voter) => voter === id || isConnected(voter))
  }

  /**
   * Quiesces the leader and tells its followers to do the same. Requires {@link canQuiesce}. When a
   * peer connects, the host must call {@link tryQuiescePeer} or {@link wake}.
   */
  quiesce(): void {
    const state = this.#state
    const { role } = state
    assert(role.kind === 'leader', 'only a leader can quiesce its group')
    state.quiescent = true
    role.heartbeatDue = false
    role.heartbeatElapsedTicks = 0
    for (const peer of role.peers) if (!this.tryQuiescePeer(peer.id)) peer.recentlyActive = false
  }

  /** Tells one peer that its leader is quiescent. False if the group must wake to catch it up. */
  tryQuiescePeer(id: ReplicaId): boolean {
    const state = this.#state
    const peer = state.quiescent && state.role.kind === 'leader' ? peerOf(state.role, id) : undefined
    if (!peer?.isCaughtUp(state.log.lastIndex)) return false
    sendHeartbeat(state, peer, true)
    return true
  }

  /** Ends quiescence. A leader sends heartbeats, and a follower restarts its election timer. */
  wake(): void {
    const state = this.#state
    if (!state.quiescent) return
    state.quiescent = false
    state.restartElectionTimer()
    if (state.role.kind !== 'leader') return
    for (const peer of state.role.peers) peer.recentlyActive = false
    state.role.heartbeatDue = true
  }

  /** A quiescent group needs no ticks. Proposals and requests from peers wake it. */
  get quiescent(): boolean {
    return this.#state.quiescent
  }

  get role(): RoleStatus['role'] {
    return this.#state.role.kind
  }

  get term(): Term {
    return this.#state.term
  }

  /** The leader of the current term, or `NONE` if it is unknown. */
  get leader(): ReplicaId {
    return this.#state.leader
  }

  get commitIndex(): LogIndex {
    return this.#state.commitIndex
  }

  get appliedIndex(): LogIndex {
    return this.#state.appliedIndex
  }

  get lastIndex(): LogIndex {
    return this.#state.log.lastIndex
  }

  /** The local log is durable up to this index. */
  get durableIndex(): LogIndex {
    return this.#state.log.durableIndex
  }

  get configuration(): Configuration {
    return this.#state.configuration
  }

  /**
   * Extends every election timeout, including the current one. Use it for a replica that should
   * lead only if no other can. {@link campaign} ignores the delay.
   */
  set campaignDelayTicks(ticks: number) {
    this.#state.campaignDelayTicks = ticks
  }

  /** The target of the leader transfer in progress, or `NONE`. */
  get transferee(): ReplicaId {
    const { role } = this.#state
    return role.kind === 'leader' ? (role.transfer?.to ?? NONE) : NONE
  }

  /** Undefined unless this replica is the leader and `peer` is another member. */
  progressOf(peer: ReplicaId): ProgressStatus | undefined {
    const { role } = this.#state
    const progress = role.kind === 'leader' ? peerOf(role, peer) : undefined
    if (progress === undefined) return undefined
    const { matchIndex, nextIndex, state, recentlyActive } = progress
    return { matchIndex, nextIndex, state, recentlyActive }
  }
}

/** A refused proposal never takes effect. `leader` is the known leader, or `NONE`. */
export type ProposeResult<Reason = never> =
  | { readonly kind: 'proposed'; readonly index: LogIndex; readonly term: Term }
  | {
      readonly kind: 'refused'
      readonly reason: 'not-leader' | 'overloaded' | 'transferring' | Reason
      readonly leader: ReplicaId
    }

/** Spreads the campaigns of the many groups that lose their leader at the same moment. */
const UNREACHABLE_JITTER_TICKS = 3
/** Voters that have lost their leader campaign in turns of this length. */
const TURN_TICKS = 4
// The turns of two voters never overlap.
assertShorter(UNREACHABLE_JITTER_TICKS, TURN_TICKS)

/** Replies do not wake a follower, because they may answer messages sent before it quiesced. */
function wakesFollower(message: Message): boolean {
  switch (message.kind) {
    case 'vote-request':
    case 'append-request':
    case 'timeout-now':
      return true
    case 'heartbeat':
      return !message.quiesce
    default:
      return false
  }
}

/** These messages carry a proposed term, which the receiver must not adopt. */
function isPreVoteOfLaterTerm(message: Message): boolean {
  return (
    (message.kind === 'vote-request' && message.pre) ||
    (message.kind === 'vote-reply' && message.pre && message.granted)
  )
}
