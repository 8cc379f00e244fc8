import type { NodeId, RangeId, ReplicaId } from '@cordillera/base'
import { bestRank } from './leader-preference.js'
import type { ProjectedCluster, ProjectedNode, ProjectedRange, SnapshotTraffic } from './projected-cluster.js'
import type { RefusalCode } from './reasons.js'
import { mustSplitFirst } from './split-first.js'

/** Returns undefined if the range's replicas may be changed. */
export function whyBlocked(range: ProjectedRange): RefusalCode | undefined {
  if (range.status !== 'free') return range.status
  if (!hasQuorum(range.voters)) return 'no-quorum'
  return range.leader === undefined ? 'no-leader' : undefined
}

/**
 * Why a replica moves. Every rule but a repair asks the two filters below, as PD's schedulers share
 * theirs. Both check the limits on concurrent moves last, so `enough-under-way` means "only later".
 */
export type MoveGoal = 'balance' | 'spread' | 'merge' | 'preference' | 'space'

/** Returns undefined if the range may move a replica now. */
export function whyNotMovable(
  cluster: ProjectedCluster,
  range: ProjectedRange,
  goal: MoveGoal = 'balance',
): RefusalCode | undefined {
  const blocked = whyBlocked(range)
  if (blocked !== undefined) return blocked
  for (const { isUp, at } of range.voters) if (!isUp || at < 0) return 'node-down'
  if (goal === 'balance' && range.partner !== undefined) return 'may-merge'
  return whyNotSent(cluster, range)
}

/** Returns undefined if the leader may send a snapshot of the range now. Repairs ask this too. */
export function whyNotSent(cluster: ProjectedCluster, range: ProjectedRange): RefusalCode | undefined {
  if (mustSplitFirst(cluster.state, range.reported)) return 'split-first'
  return canSend(cluster, range) ? undefined : 'enough-under-way'
}

/**
 * Returns undefined if the range's replica on `from` may go to `to` now. A merge has no choice of
 * nodes, so it may use a disk that has reached its target, and may lose spread until its last move.
 * A move for spread is chosen by its gain in diversity, so it needs no check of that. Only spread
 * and disk space matter more than a voter in the preferred locality.
 */
export function whyNotMovableTo(
  cluster: ProjectedCluster,
  range: ProjectedRange,
  from: ProjectedNode,
  to: ProjectedNode,
  goal: MoveGoal = 'balance',
): RefusalCode | undefined {
  if (!to.receives || !mayHold(range, to, from)) return 'no-target'
  if (goal !== 'merge' && !cluster.balanceTargets.hasRoomFor(to, range)) return 'overfull-disk'
  if (goal !== 'merge' && goal !== 'spread' && cluster.diversityGain(range, from, to) < 0) return 'loses-spread'
  if (goal !== 'spread' && goal !== 'space' && losesPreferred(range, from, to)) return 'loses-preferred'
  return canReceive(cluster, to, range) ? undefined : 'enough-under-way'
}

/** True if a filter allows a move, at the latest when other moves have finished. */
export function allowsSoon(reason: RefusalCode | undefined): reason is 'enough-under-way' | undefined {
  return reason === undefined || reason === 'enough-under-way'
}

/** True if the move takes the range's last voter out of the best locality in which it has one. */
export function losesPreferred({ voters }: ProjectedRange, from: ProjectedNode, to: ProjectedNode): boolean {
  return to.rank > from.rank && bestRank(voters, from) > from.rank
}

/**
 * True if the leader is the only voter, or the only one in the preferred locality. Its leadership
 * can then move only together with its replica.
 */
export function hasNoTransferTarget({ voters, leader }: ProjectedRange): boolean {
  return leader !== undefined && bestRank(voters, leader) > leader.rank
}

/**
 * The voters that can be replaced without a change of leader, and a leader that cannot hand over.
 */
export function replaceableVoters(range: ProjectedRange): readonly ProjectedNode[] {
  const { voters, leader } = range
  return hasNoTransferTarget(range) ? voters : voters.filter((node) => node !== leader)
}

export function hasQuorum(voters: readonly ProjectedNode[]): boolean {
  return liveCount(voters) * 2 > voters.length
}

export function liveCount(nodes: readonly ProjectedNode[]): number {
  let live = 0
  for (const { isUp } of nodes) if (isUp) live++
  return live
}

/**
 * True if a new replica on `node`, in place of `replaced`, would be alone on its machine. A member
 * that is not in the cluster state yet might be on any machine.
 */
export function mayHold(range: ProjectedRange, node: ProjectedNode, replaced?: ProjectedNode): boolean {
  for (const member of range.members) {
    if (member === node || (member !== replaced && (member.machine === node.machine || member.at < 0))) return false
  }
  return true
}

/** True if the leader has capacity for one more snapshot. */
export function canSend(cluster: ProjectedCluster, range: ProjectedRange): boolean {
  return range.leader !== undefined && hasRoom(cluster, range.leader.sending, range)
}

function canReceive(cluster: ProjectedCluster, node: ProjectedNode, range: ProjectedRange): boolean {
  return hasRoom(cluster, node.receiving, range)
}

function hasRoom({ state }: ProjectedCluster, { moves, bytes }: SnapshotTraffic, range: ProjectedRange): boolean {
  const { movesPerNodeMax, moveBytesPerNodeMax } = state.settings
  return moves < movesPerNodeMax && (moves === 0 || bytes + range.reported.bytes <= moveBytesPerNodeMax)
}

export function canTransfer({ state }: ProjectedCluster, from: ProjectedNode, to: ProjectedNode): boolean {
  const { transfersPerNodeMax } = state.settings
  return from.transfersFrom < transfersPerNodeMax && to.transfersTo < transfersPerNodeMax
}

export function canTakeOver(range: ProjectedRange, node: ProjectedNode): boolean {
  if (node === range.leader || !range.voters.includes(node) || wouldDecline(range, node)) return false
  return range.reported.behind?.includes(node.nodeId) !== true
}

/**
 * An unhealthy store declines to lead if the other voters have a healthy quorum, and the transfer
 * then blocks writes until it times out. `replaced` is the voter that makes room for `node`.
 */
export function wouldDecline({ voters }: ProjectedRange, node: ProjectedNode, replaced?: ProjectedNode): boolean {
  if (!node.isUnhealthy) return false
  return voters.filter((voter) => voter !== replaced && voter.isUp && !voter.isUnhealthy).length * 2 > voters.length
}

/**
 * Picks the node for a new replica: the furthest from the voters other than `except`, then one in a
 * preferred locality that they lack, then the emptiest. Waits rather than use a node from which a
 * replica would have to move again: a nearer one, one without room, or one that has reached its
 * target. An urgent repair does not wait for the last.
 */
export function chooseTarget(
  cluster: ProjectedCluster,
  range: ProjectedRange,
  except?: ProjectedNode,
  candidates = cluster.receivers,
): ProjectedNode | 'no-target' | 'enough-under-way' {
  const { balanceTargets } = cluster
  const isUrgent = except?.isUp !== true
  const heldRank = Math.min(cluster.preference.length, bestRank(range.voters, except))
  let furthest = -1
  let bestFit = 0
  let best: ProjectedNode | undefined
  for (const node of candidates) {
    if (!mayHold(range, node, except)) continue
    const distance = cluster.distanceTo(node, range.voters, except)
    const ranksGained = Math.max(0, heldRank - node.rank)
    const fit = !balanceTargets.hasRoomFor(node, range)
      ? 0
      : 2 * ranksGained + (isUrgent || balanceTargets.excessOf(node) < 0 ? 2 : 1)
    const lead = distance - furthest || fit - bestFit
    if (lead < 0) continue
    if (lead > 0) [furthest, bestFit, best] = [distance, fit, undefined]
    if (canReceive(cluster, node, range) && (best === undefined || isEmptier(cluster, range, node, best))) best = node
  }
  if (furthest < 0) return 'no-target'
  return best ?? 'enough-under-way'
}

function isEmptier(
  { balanceTargets }: ProjectedCluster,
  { rangeId }: ProjectedRange,
  a: ProjectedNode,
  b: ProjectedNode,
): boolean {
  return (
    (balanceTargets.excessOf(a) - balanceTargets.excessOf(b) ||
      tieBreak(rangeId, a.nodeId) - tieBreak(rangeId, b.nodeId)) < 0
  )
}

/** A hash that breaks ties deterministically, but differently for each range. */
export function tieBreak(rangeId: RangeId, nodeId: NodeId): number {
  let hash = Math.imul(rangeId, 0x9e3779b1) ^ Math.imul(nodeId, 0x85ebca6b)
  hash = Math.imul(hash ^ (hash >>> 15), 0x2c1b3c6d)
  hash = Math.imul(hash ^ (hash >>> 13), 0x297a2d39)
  return (hash ^ (hash >>> 16)) >>> 0
}

export function transfer({ rangeId }: ProjectedRange, from: ProjectedNode, to: ProjectedNode) {
  return { kind: 'transfer-leader', rangeId, from: from.nodeId, to: to.nodeId } as const
}

export function replacement(
  range: ProjectedRange,
  from: ProjectedNode,
  to: ProjectedNode,
  shouldLead = range.leader === from,
) {
  const { rangeId } = range
  const replicaId = voterOn(range, from)
  const leads = shouldLead && !wouldDecline(range, to, from)
  return { kind: 'replace-replica', rangeId, replicaId, from: from.nodeId, to: to.nodeId, leads } as const
}

export function voterOn(range: ProjectedRange, node: ProjectedNode): ReplicaId {
  const replica = range.reported.descriptor.replicas.find(
    ({ nodeId, type }) => nodeId === node.nodeId && type === 'voter',
  )
  return replica?.replicaId ?? 0
}
