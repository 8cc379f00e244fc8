import type { NodeId, ReplicaId } from '@cordillera/base'
import type { Descriptor, ReplicaChange, ReplicaDescriptor } from '@cordillera/ranges'

/** The next step of a replica change. It follows from the descriptor, so any leader can take it. */
export type ReplicaChangeStep =
  /** `unsafe` means that the voters after the change would have no reachable, healthy majority. */
  | { readonly kind: 'done' | 'impossible' | 'unsafe' }
  /** See {@link isSuperseded}. */
  | { readonly kind: 'superseded' }
  | { readonly kind: 'wait'; readonly reason: 'joint' | 'behind' }
  /** The leader must transfer its leadership before it can be removed. */
  | { readonly kind: 'hand-over' }
  /** Add a learner with a new id. */
  | { readonly kind: 'add'; readonly nodeId: NodeId }
  /** Propose the changes. A `swap` completes a replacement, and may remove the leader. */
  | { readonly kind: 'change' | 'swap'; readonly changes: readonly ReplicaChange[] }

export interface ReplacementGoal {
  readonly replicaId: ReplicaId
  /** The node of the new replica. It may be the node of the old one. */
  readonly nodeId: NodeId
}

export type VoterCondition = 'fit' | 'behind' | 'unhealthy'

const DONE: ReplicaChangeStep = { kind: 'done' }
const UNSAFE: ReplicaChangeStep = { kind: 'unsafe' }
const JOINT: ReplicaChangeStep = { kind: 'wait', reason: 'joint' }
const BEHIND: ReplicaChangeStep = { kind: 'wait', reason: 'behind' }

export function decideAddition(
  { replicas }: Descriptor,
  nodeId: NodeId,
  isCaughtUp: (replicaId: ReplicaId) => boolean,
  isHealthy: (nodeId: NodeId) => boolean = () => true,
): ReplicaChangeStep {
  const here = replicas.find((replica) => replica.nodeId === nodeId && replica.type !== 'outgoing')
  if (here?.type === 'voter') return DONE
  if (isJoint(replicas)) return JOINT
  if (losesHealthyMajority(replicas, isHealthy, nodeId)) return UNSAFE
  if (here === undefined) return { kind: 'add', nodeId }
  if (!isCaughtUp(here.replicaId)) return BEHIND
  return { kind: 'change', changes: [{ kind: 'promote', replicaId: here.replicaId, nodeId }] }
}

interface Removal {
  readonly replicaId: ReplicaId
  readonly leader: ReplicaId
  /** The fewest voters that must remain. */
  readonly votersLeft?: number
  isReachable?(nodeId: NodeId): boolean
  conditionOf?(replica: ReplicaDescriptor): VoterCondition
}

export function decideRemoval(
  { replicas }: Descriptor,
  { replicaId, leader, votersLeft = 1, isReachable = () => true, conditionOf = () => 'fit' }: Removal,
): ReplicaChangeStep {
  const leaving = replicas.find((replica) => replica.replicaId === replicaId)
  if (leaving === undefined) return DONE
  if (isJoint(replicas)) return JOINT
  const others = replicas.filter((replica) => replica !== leaving && replica.type === 'voter')
  if (leaving.type === 'voter' && others.length < Math.max(1, votersLeft)) return { kind: 'impossible' }
  const reached = others.filter(({ nodeId }) => isReachable(nodeId)).length
  if (leaving.type === 'voter' && reached * 2 <= others.length) return { kind: 'unsafe' }
  if (leaving.type === 'voter') {
    // Writes that a sick voter does not hold up today must not have to wait for it afterwards.
    const losesMajority = (holds: (condition: VoterCondition) => boolean): boolean => {
      const counts = (replica: ReplicaDescriptor): boolean => isReachable(replica.nodeId) && holds(conditionOf(replica))
      const left = others.filter(counts).length
      return left * 2 <= others.length && (left + Number(counts(leaving))) * 2 > others.length + 1
    }
    if (losesMajority((condition) => condition !== 'unhealthy')) return { kind: 'unsafe' }
    if (losesMajority((condition) => condition === 'fit')) return BEHIND
  }
  if (replicaId === leader) return { kind: 'hand-over' }
  return { kind: 'change', changes: [{ kind: 'remove', replicaId, nodeId: leaving.nodeId }] }
}

/**
 * Adds a learner and waits for it to catch up. One joint change then promotes it and removes the
 * old voter, so the range never has fewer voters than before. A learner is replaced by a learner.
 */
export function decideReplacement(
  { replicas }: Descriptor,
  { replicaId, nodeId }: ReplacementGoal,
  isCaughtUp: (replicaId: ReplicaId) => boolean,
  isHealthy: (nodeId: NodeId) => boolean = () => true,
): ReplicaChangeStep {
  if (isJoint(replicas)) return JOINT
  const former = replicas.find((replica) => replica.replicaId === replicaId)
  if (former === undefined) return DONE
  const removal: ReplicaChange = { kind: 'remove', replicaId, nodeId: former.nodeId }
  const others = replicas.filter((replica) => replica.nodeId === nodeId && replica !== former)
  if (former.type === 'learner') {
    const successor = others.find((replica) => replica.replicaId > replicaId)
    if (successor === undefined) return { kind: 'add', nodeId }
    return isCaughtUp(successor.replicaId) ? { kind: 'swap', changes: [removal] } : BEHIND
  }
  if (others.some(({ type }) => type !== 'learner')) return { kind: 'impossible' }
  if (losesHealthyMajority(replicas, isHealthy, nodeId, former)) return UNSAFE
  // A move can promote a learner before its damaged predecessor is removed. That never catches up.
  const predecessor = others.find((replica) => replica.nodeId === former.nodeId && replica.replicaId < replicaId)
  if (predecessor !== undefined) {
    return { kind: 'change', changes: [{ kind: 'remove', replicaId: predecessor.replicaId, nodeId }] }
  }
  // Older learners on the node may be damaged and awaiting their own replacement.
  const newest = others.reduce<ReplicaId>((most, replica) => Math.max(most, replica.replicaId), 0)
  if (newest === 0) return { kind: 'add', nodeId }
  if (!isCaughtUp(newest)) return BEHIND
  return { kind: 'swap', changes: [{ kind: 'promote', replicaId: newest, nodeId }, removal] }
}

/** True if the replica should leave `from`, but a repair has replaced it with a new voter there. */
export function isSuperseded({ replicas }: Descriptor, replicaId: ReplicaId, from: NodeId | undefined): boolean {
  if (replicas.some((replica) => replica.replicaId === replicaId)) return false
  return replicas.some(
    (replica) => replica.nodeId === from && replica.type === 'voter' && replica.replicaId > replicaId,
  )
}

/** True if most voters are healthy now, but would not be with a new voter on the node `joining`. */
function losesHealthyMajority(
  replicas: Descriptor['replicas'],
  isHealthy: (nodeId: NodeId) => boolean,
  joining: NodeId,
  leaving?: ReplicaDescriptor,
): boolean {
  const hasMajority = (nodes: readonly NodeId[]): boolean => nodes.filter(isHealthy).length * 2 > nodes.length
  const voters = replicas.filter(({ type }) => type === 'voter')
  const staying = voters.filter((replica) => replica !== leaving).map(({ nodeId }) => nodeId)
  return hasMajority(voters.map(({ nodeId }) => nodeId)) && !hasMajority([...staying, joining])
}

function isJoint(replicas: Descriptor['replicas']): boolean {
  return replicas.some(({ type }) => type === 'incoming' || type === 'outgoing')
}
