import type { LogIndex, ReplicaId } from '@cordillera/base'
import type { PeerProgress } from './progress.js'

/** Each role carries only the state that it needs (paper, figure 4; thesis 9.6). */
export type Role = Follower | PreCandidate | Candidate | Leader

interface Follower {
  readonly kind: 'follower'
  /** `NONE` if the leader is unknown. */
  readonly leader: ReplicaId
}

/** Checks whether it could win an election before it raises any term. */
export interface PreCandidate {
  readonly kind: 'pre-candidate'
  readonly votes: Map<ReplicaId, boolean>
  /** Rival pre-candidates that have already lost a tie-break to this one. */
  readonly refused: ReplicaId[]
}

export interface Candidate {
  readonly kind: 'candidate'
  /** Includes our own vote once that is durable. */
  readonly votes: Map<ReplicaId, boolean>
  /** The sync that will make our own vote durable, or 0 if none is in flight. */
  voteSyncToken: number
}

export interface Leader {
  readonly kind: 'leader'
  peers: readonly PeerProgress[]
  /** The index of this term's empty entry. Earlier entries commit only along with it. */
  readonly termStartIndex: LogIndex
  /**
   * The last entry that may change the configuration. The next change waits until it is applied.
   * Starts at `termStartIndex`, because any inherited entry could be a change.
   */
  lastChangeIndex: LogIndex
  /** The durable index of a voter, including the leader itself. */
  readonly matchOf: (voter: ReplicaId) => LogIndex
  /** Bytes proposed in this term and not yet delivered to be applied. */
  uncommittedBytes: number
  heartbeatElapsedTicks: number
  /** The next `Ready` sends heartbeats to all peers. */
  heartbeatDue: boolean
  /** The next `Ready` checks every peer for appends to send. */
  replicationDue: boolean
  transfer: LeaderTransfer | undefined
}

/** A leader transfer in progress (thesis 3.10). */
interface LeaderTransfer {
  readonly to: ReplicaId
  /** Proposals are refused only after the target replies, so a dead target blocks no writes. */
  hasReplied: boolean
  elapsedTicks: number
}

export function peerOf(leader: Leader, id: ReplicaId): PeerProgress | undefined {
  const { peers } = leader
  for (let i = 0; i < peers.length; i++) if (peers[i]!.id === id) return peers[i]
  return undefined
}
