import type { Key, NodeId, RangeId } from '@cordillera/base'

export type NodeCommand = 'drain' | 'undrain' | 'decommission' | 'recommission'

export type OperatorRequest =
  /** `key` is whole, with its keyspace's prefix; without it, one is chosen. `version`: only while the range's epoch has this one. */
  | { readonly kind: 'split'; readonly rangeId: RangeId; readonly key?: Key; readonly version?: number }
  | { readonly kind: 'merge'; readonly rangeId: RangeId; readonly version?: number }
  | { readonly kind: 'transfer-leader'; readonly rangeId: RangeId; readonly nodeId: NodeId }
  | { readonly kind: 'change-replicas'; readonly rangeId: RangeId; readonly add?: NodeId; readonly remove?: NodeId }
  | { readonly kind: NodeCommand; readonly nodeId: NodeId }

export interface OperatorInfo {
  readonly operatorId: number
  readonly kind: OperatorRequest['kind'] | 'recover'
  readonly rangeId: RangeId | null
  readonly nodeId: NodeId | null
  readonly state: 'running' | 'done' | 'failed' | 'cancelled'
  readonly goal?: OperatorGoal
  /** Why it was begun. */
  readonly reason: string
  /** What it is doing, or did last. */
  readonly step: string
  /** ISO 8601, like the other times. */
  readonly startedAt: string
  readonly deadline: string
  readonly endedAt: string | null
  /** Of a failed one alone. */
  readonly error?: { readonly code: string; readonly detail: string }
  /** Of a split: `{left, right}`, two ids of ranges. */
  readonly result?: object
}

/** What it is to make of its range. */
export interface OperatorGoal {
  /** Of a split, where the right range begins: bytes, without the keyspace's prefix; with these two, as of a range. */
  readonly key?: string
  readonly keyspace?: string
  readonly spread?: true
  /** Of a split and a merge. */
  readonly right?: RangeId
  /** Of a change of replicas. */
  readonly add?: NodeId
  readonly remove?: NodeId
}

export interface RangeExplanation {
  readonly rangeId: RangeId
  /** Newest first. */
  readonly decisions: readonly RangeDecision[]
}

export interface RangeDecision {
  readonly at: string
  readonly kind: string
  readonly verdict: 'yes' | 'no'
  readonly code: string
  readonly detail: string
}

export interface RegisteredNode {
  readonly nodeId: NodeId
  readonly peerAddress: string
  readonly httpAddress: string
  readonly locality: string
}
