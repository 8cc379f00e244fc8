import type { Key, NodeId, RangeId, ReplicaId } from '@cordillera/base'
import type { RefusalCode } from './reasons.js'

/** One placement change for one range. An interrupted operator can safely be started again. */
export type Operator =
  /** Without a key, splits the data in half. */
  | { readonly kind: 'split'; readonly rangeId: RangeId; readonly key?: Key }
  /** Absorbs the right neighbour, whose replicas are on the same nodes. */
  | { readonly kind: 'merge'; readonly rangeId: RangeId; readonly rightId: RangeId }
  /** Adds a learner and promotes it once it has caught up. */
  | { readonly kind: 'add-replica'; readonly rangeId: RangeId; readonly to: NodeId }
  /** Removes a follower, provided that `votersLeft` voters remain when the operator runs. */
  | {
      readonly kind: 'remove-replica'
      readonly rangeId: RangeId
      readonly replicaId: ReplicaId
      readonly from: NodeId
      readonly votersLeft: number
    }
  | ReplaceReplica
  | { readonly kind: 'transfer-leader'; readonly rangeId: RangeId; readonly from: NodeId; readonly to: NodeId }

/**
 * Adds a learner and swaps it in by one joint change, so the number of voters never drops. Replaces
 * the leader only if no follower could go instead. With `leads`, the new replica takes over.
 */
export interface ReplaceReplica {
  readonly kind: 'replace-replica'
  readonly rangeId: RangeId
  readonly replicaId: ReplicaId
  readonly from: NodeId
  readonly to: NodeId
  readonly leads: boolean
}

/** The name of a rule. */
export type DecisionKind =
  | 'keep-replicas'
  | 'spread-replicas'
  | 'balance-replicas'
  | 'balance-leaders'
  | 'drain-leaders'
  | 'prefer-leaders'
  | 'split'
  | 'merge'

/** Why a rule acts. */
export type ActionCode =
  | 'dead-node'
  | 'under-replicated'
  | 'decommission'
  | 'over-replicated'
  | 'stray-learner'
  | 'failure-domain'
  | 'disk-space'
  | 'data-size'
  | 'replica-count'
  | 'leader-count'
  | 'load'
  | 'exchange'
  | 'drain'
  | 'preferred-locality'
  | 'scatter'
  | 'size'
  | 'small-neighbours'
  | 'align-for-merge'

export interface Decision extends RuleAction {
  readonly kind: DecisionKind
  readonly detail: string
}

/** One rule's verdict on one range, as shown by the admin API. */
export interface RuleExplanation {
  readonly kind: DecisionKind
  readonly verdict: 'do' | 'wait' | 'no'
  readonly code: ActionCode | RefusalCode
  readonly detail: string
}

export type RuleChoice = RuleAction | RefusalCode

export interface RuleAction {
  readonly code: ActionCode
  readonly operator: Operator
}
