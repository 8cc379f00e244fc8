import type { NodeId, ReplicaId } from '@cordillera/base'
import { type ReplicaDescriptor, SYSTEM_RANGE_ID } from '@cordillera/ranges'
import {
  canTakeOver,
  canTransfer,
  chooseTarget,
  hasQuorum,
  liveCount,
  mayHold,
  replacement,
  transfer,
  voterOn,
  whyBlocked,
  whyNotSent,
} from './candidates.js'
import { countMachines } from './machines.js'
import type { ActionCode, RuleChoice } from './operator.js'
import type { ProjectedCluster, ProjectedNode, ProjectedRange } from './projected-cluster.js'

/** 0 is most urgent: one more failure would stop the range. Undefined if no repair is needed. */
export function repairUrgency(cluster: ProjectedCluster, range: ProjectedRange): 0 | 1 | 2 | 3 | undefined {
  const { voters, members, reported } = range
  const isShort = voters.length < cluster.replicasOf(range) || voters.some(({ isDead }) => isDead)
  if (isShort) return (liveCount(voters) - 1) * 2 <= voters.length ? 0 : 1
  if (members.some(({ isLeaving }) => isLeaving)) return 2
  if (voters.length > cluster.replicasMaxOf(range)) return 3
  const isLearner = ({ type }: ReplicaDescriptor) => type === 'learner'
  return members.length > voters.length && reported.descriptor.replicas.some(isLearner) ? 3 : undefined
}

/** Restores the range's replication factor. Never leaves fewer live voters than a quorum. */
export function chooseRepair(cluster: ProjectedCluster, range: ProjectedRange): RuleChoice {
  const blocked = whyBlocked(range)
  if (blocked !== undefined) return blocked
  const { voters, leader } = range
  const stray = range.reported.descriptor.replicas.find(({ type }) => type === 'learner')
  if (stray !== undefined) {
    const { replicaId, nodeId } = stray
    return { code: 'stray-learner', operator: removal(cluster, range, replicaId, nodeId) }
  }
  if (voters.length > cluster.replicasMaxOf(range)) return chooseRemoval(cluster, range)
  const dead = voters.find(({ isDead }) => isDead)
  const lost = voters.find(({ isUp, isLeaving }) => isLeaving && !isUp)
  if (lost !== undefined) {
    const choice = replace(cluster, range, lost, lost.isDead ? 'dead-node' : 'decommission')
    if (choice !== 'no-target' || voters.length <= cluster.replicas || range.rangeId !== SYSTEM_RANGE_ID) return choice
    // The system range has voters to spare, and gains nothing from one that is gone for good.
    const operator = removal(cluster, range, voterOn(range, lost), lost.nodeId)
    return { code: 'decommission', operator: { ...operator, votersLeft: voters.length - 1 } }
  }
  if (dead !== undefined) return replace(cluster, range, dead, 'dead-node')
  if (voters.length < cluster.replicasOf(range)) return chooseAddition(cluster, range)
  const leaving = voters.filter(({ isLeaving }) => isLeaving)
  const movable = leaving.find((node) => node !== leader || voters.length === 1)
  if (movable !== undefined) return replace(cluster, range, movable, 'decommission')
  if (leaving.length > 0) return 'leads'
  return liveCount(voters) < voters.length ? 'replica-missing' : 'enough-replicas'
}

function replace(cluster: ProjectedCluster, range: ProjectedRange, from: ProjectedNode, code: ActionCode): RuleChoice {
  const to = whyNotSent(cluster, range) ?? chooseTarget(cluster, range, from)
  return typeof to === 'string' ? to : { code, operator: replacement(range, from, to) }
}

/** An even number of voters adds no fault tolerance, so grow only if an odd one is in reach. */
function chooseAddition(cluster: ProjectedCluster, range: ProjectedRange): RuleChoice {
  const free = countMachines(cluster.receivers.filter((node) => mayHold(range, node)))
  if (free < (range.voters.length % 2 === 0 ? 1 : 2)) return 'no-target'
  const to = whyNotSent(cluster, range) ?? chooseTarget(cluster, range)
  if (typeof to === 'string') return to
  return { code: 'under-replicated', operator: { kind: 'add-replica', rangeId: range.rangeId, to: to.nodeId } }
}

/** Prefers dead, leaving and down nodes, in that order; then low diversity, far and full nodes. */
function chooseRemoval(cluster: ProjectedCluster, range: ProjectedRange): RuleChoice {
  const rank = (node: ProjectedNode): number => (node.isDead ? 3 : node.isLeaving ? 2 : node.isUp ? 0 : 1)
  const apart = (node: ProjectedNode): number => cluster.distanceTo(node, range.voters)
  const order = (a: ProjectedNode, b: ProjectedNode): number =>
    rank(b) - rank(a) ||
    apart(a) - apart(b) ||
    b.rank - a.rank ||
    b.replicas / b.size - a.replicas / a.size ||
    a.nodeId - b.nodeId
  const others = range.voters.filter((node) => node !== range.leader)
  if (others.length === 0) return 'leads'
  const [from] = others.filter((node) => canSpare(range, node)).sort(order)
  if (from === undefined) return 'would-lose-quorum'
  return { code: 'over-replicated', operator: removal(cluster, range, voterOn(range, from), from.nodeId) }
}

/** False if the leader would refuse or delay the removal. See `decideRemoval`. */
function canSpare({ voters, reported }: ProjectedRange, node: ProjectedNode): boolean {
  const rest = voters.filter((voter) => voter !== node)
  const isHealthy = ({ isUp, isUnhealthy }: ProjectedNode): boolean => isUp && !isUnhealthy
  const isFit = (voter: ProjectedNode): boolean => isHealthy(voter) && !reported.behind?.includes(voter.nodeId)
  const keepsMajority = (holds: typeof isFit): boolean =>
    rest.filter(holds).length * 2 > rest.length || voters.filter(holds).length * 2 <= voters.length
  return hasQuorum(rest) && keepsMajority(isHealthy) && keepsMajority(isFit)
}

function removal(cluster: ProjectedCluster, range: ProjectedRange, replicaId: ReplicaId, from: NodeId) {
  const votersLeft = cluster.replicasMaxOf(range)
  return { kind: 'remove-replica', rangeId: range.rangeId, replicaId, from, votersLeft } as const
}

/** Moves a draining or leaving node's leadership to the most preferred voter that leads the least. */
export function chooseDrain(cluster: ProjectedCluster, range: ProjectedRange): RuleChoice {
  const { leader, voters, status } = range
  if (leader === undefined) return 'no-leader'
  const membership = cluster.state.nodes[leader.at]?.membership
  if (membership === undefined || membership === 'member') return 'in-place'
  if (status !== 'free') return status
  const able = voters.filter((node) => node.receives && canTakeOver(range, node))
  if (able.length === 0) return 'no-target'
  const rankOf = (node: ProjectedNode): number => (node.isTrusted ? node.rank : cluster.preference.length)
  const rank = Math.min(...able.map(rankOf))
  const open = able.filter((node) => rankOf(node) === rank && canTransfer(cluster, leader, node))
  if (open.length === 0) return 'enough-under-way'
  const to = open.reduce((a, b) => ((b.leaders + 1) / b.size < (a.leaders + 1) / a.size ? b : a))
  return { code: leader.isLeaving ? 'decommission' : 'drain', operator: transfer(range, leader, to) }
}
