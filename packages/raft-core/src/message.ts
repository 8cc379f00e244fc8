import type { LogIndex, ReplicaId, Term } from '@cordillera/base'
import type { Entry } from './entry.js'

/**
 * The fields of every message. The host may lose, reorder or duplicate messages.
 *
 * `term` is normally the sender's term. A pre-vote request, and a reply that grants it, carry the
 * term that the candidate would campaign in (thesis 9.6).
 */
interface MessageHeader {
  readonly from: ReplicaId
  readonly to: ReplicaId
  readonly term: Term
}

/**
 * The sender's last committed entry. Votes carry it, as in raft-rs, so that a leaderless replica
 * can learn of a committed configuration change (see decision 0005).
 */
interface CommitInfo {
  readonly commitIndex: LogIndex
  readonly commitTerm: Term
}

/** RequestVote (paper, figure 2), or a pre-vote if `pre` is set. */
export interface VoteRequest extends MessageHeader, CommitInfo {
  readonly kind: 'vote-request'
  readonly pre: boolean
  readonly lastIndex: LogIndex
  readonly lastTerm: Term
  /** The leader asked for this election, so leader stickiness does not apply (thesis 4.2.3). */
  readonly transfer: boolean
}

export interface VoteReply extends MessageHeader, CommitInfo {
  readonly kind: 'vote-reply'
  readonly pre: boolean
  readonly granted: boolean
}

/** AppendEntries. `entries` are contiguous from `prevIndex + 1` and may be empty. */
export interface AppendRequest extends MessageHeader {
  readonly kind: 'append-request'
  readonly prevIndex: LogIndex
  readonly prevTerm: Term
  readonly commitIndex: LogIndex
  readonly entries: readonly Entry[]
}

/**
 * If accepted, the follower's log is durable and matches the leader's up to `index`. If rejected,
 * `index` is the request's `prevIndex`, and the hint is the last entry at which the logs may still
 * agree (fast backtracking, paper 5.3).
 */
export interface AppendReply extends MessageHeader {
  readonly kind: 'append-reply'
  readonly accepted: boolean
  readonly index: LogIndex
  readonly hintIndex: LogIndex
  readonly hintTerm: Term
}

/** `commitIndex` never exceeds the receiver's match index. */
export interface Heartbeat extends MessageHeader {
  readonly kind: 'heartbeat'
  readonly commitIndex: LogIndex
  /** The leader is quiescing. A follower does too if its log ends at `commitIndex` in this term. */
  readonly quiesce: boolean
}

export interface HeartbeatReply extends MessageHeader {
  readonly kind: 'heartbeat-reply'
}

/** TimeoutNow (thesis 3.10): campaign at once. */
export interface TimeoutNow extends MessageHeader {
  readonly kind: 'timeout-now'
}

/** An empty replica's reply to a message from a leader. It echoes the leader's term. */
export interface SnapshotRequest extends MessageHeader {
  readonly kind: 'snapshot-request'
  /** The end of a log that has outlived the replica's state, or 0 if there is no such log. */
  readonly lastIndex: LogIndex
}

export type Message =
  VoteRequest | VoteReply | AppendRequest | AppendReply | Heartbeat | HeartbeatReply | TimeoutNow | SnapshotRequest
