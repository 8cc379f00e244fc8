import { type MergeObstacle, SYSTEM_RANGE_ID, splitKeyspace } from '@cordillera/ranges'
import {
  hasNoTransferTarget,
  replacement,
  transfer,
  whyBlocked,
  whyNotMovable,
  whyNotMovableTo,
  wouldDecline,
} from './candidates.js'
import type { PlacementSettings } from './cluster-state.js'
import { bestRank } from './leader-preference.js'
import { bytesPartMax } from './load-splits.js'
import type { RuleChoice } from './operator.js'
import type { ProjectedCluster, ProjectedNode, ProjectedRange } from './projected-cluster.js'
import type { RefusalCode } from './reasons.js'

export function chooseSizeSplit(cluster: ProjectedCluster, range: ProjectedRange): RuleChoice {
  const { reported, rangeId } = range
  const { rangeSplitBytes, splitsMax } = cluster.state.settings
  if (rangeId === SYSTEM_RANGE_ID) return 'system-range'
  if (reported.bytes <= rangeSplitBytes) return 'below-limits'
  const blocked = whyBlocked(range)
  if (blocked !== undefined) return blocked
  if (cluster.splits >= splitsMax) return 'enough-under-way'
  return { code: 'size', operator: { kind: 'split', rangeId } }
}

/**
 * Pairs neighbours for merging. Balancing then leaves their replicas alone. Those that share the most
 * nodes come first, so a pair whose replicas have begun to move is chosen again in the next round.
 */
export function pairForMerges(cluster: ProjectedCluster): void {
  const { ranges, state } = cluster
  let pairsLeft = Math.min(state.settings.mergesMax, ranges.length - state.settings.rangesMin)
  const byMoves: ProjectedRange[][] = []
  for (let at = 0; pairsLeft > 0 && at + 1 < ranges.length; at++) {
    const [left, right] = [ranges[at]!, ranges[at + 1]!]
    if (whyNotMerged(cluster, left, right) !== undefined) continue
    const moves = left.members.filter((node) => !right.members.includes(node)).length
    byMoves[moves] ??= []
    byMoves[moves].push(left)
  }
  for (const left of byMoves.flat()) {
    const right = ranges[left.at + 1]!
    if (left.partner !== undefined || right.partner !== undefined) continue
    // The pairs before it may have used up the headroom.
    if ((whyTooBusy(cluster, left, right) ?? whyNotPaired(cluster, left, right)) !== undefined) continue
    if (!areCold(cluster, left, right)) cluster.headroom.reserve(left.reported, right.reported)
    left.partner = right
    right.partner = left
    if (--pairsLeft === 0) return
  }
}

/** Temporary obstacles. A blocked pair must not keep other pairs from merging. */
function whyNotPaired(cluster: ProjectedCluster, left: ProjectedRange, right: ProjectedRange): RefusalCode | undefined {
  for (const { leader, status } of [left, right]) {
    if (leader === undefined) return 'no-leader'
    if (status === 'joint' || status === 'local-repair') return status
  }
  if (!right.members.every(({ isUp }) => isUp) || !left.members.every(({ isUp }) => isUp)) return 'node-down'
  if (findMergeObstacle(left, right) !== undefined) return 'replica-unfit'
  if (cluster.state.failedMerges?.has(right.rangeId)) return 'merge-failed'
  if (left.members.some((node) => !node.receives && !right.members.includes(node))) return 'no-target'
  if (bestRank(left.voters) > bestRank(right.voters)) return 'loses-preferred'
  return cluster.diversity(left.voters) < cluster.diversity(right.voters) ? 'loses-spread' : undefined
}

/** The right range is frozen on the nodes of the left one, so only those matter. */
export function findMergeObstacle(left: ProjectedRange, right: ProjectedRange): MergeObstacle | undefined {
  for (const { nodeId, isUnhealthy } of left.members) {
    if (isUnhealthy) return { kind: 'unhealthy', nodeId }
    if (right.reported.behind?.includes(nodeId)) return { kind: 'lagging', nodeId }
  }
  return undefined
}

/** A merged range must stay within half the split limits, so that it is not split again. */
function whyNotMerged(cluster: ProjectedCluster, left: ProjectedRange, right: ProjectedRange): RefusalCode | undefined {
  const { state } = cluster
  const { rangeMergeBytes, rangeSplitBytes, mergeCooldownMs } = state.settings
  if (left.rangeId === SYSTEM_RANGE_ID || right.rangeId === SYSTEM_RANGE_ID) return 'system-range'
  const [a, b] = [left.reported, right.reported]
  if (Math.max(a.bytes, b.bytes) >= rangeMergeBytes || a.bytes + b.bytes > rangeSplitBytes / 2) return 'too-large'
  if (state.nowMs - Math.max(a.lastChangedMs, b.lastChangedMs) < mergeCooldownMs) return 'cooldown'
  if (b.startIsPinned === true) return 'pinned-boundary'
  const boundary = splitKeyspace(b.descriptor.start)
  if (boundary === undefined || boundary.key === '') return 'keyspace-boundary'
  return whyTooBusy(cluster, left, right)
}

/** Undoes the splits for load whose reason has gone. See decision 0017. */
function whyTooBusy(cluster: ProjectedCluster, left: ProjectedRange, right: ProjectedRange): RefusalCode | undefined {
  const { settings, aligning } = cluster.state
  if (areCold(cluster, left, right) || aligning?.has(right.rangeId)) return undefined
  // Eager splits would undo the merge at once. Without splits for load, nothing could undo it.
  if (settings.rangeSplitEagerly || settings.splitLoadPerSec === Number.POSITIVE_INFINITY) return 'too-busy'
  if (cluster.bottlenecks.length > 0) {
    // Each node still needs several busy ranges, but not those that a hot spot has left behind.
    const partMax = bytesPartMax(cluster) / 2
    const peak = left.reported.loadMaxPerSec + right.reported.loadMaxPerSec
    const isLight = peak <= partMax * cluster.meanActivity && left.load + right.load <= partMax * cluster.meanLoad
    return isLight ? undefined : 'too-busy'
  }
  // A range that has just fallen silent no longer shows what its requests cost.
  const isSilenced = ({ activity, reported }: ProjectedRange) =>
    activity === 0 && reported.loadMaxPerSec > coldPerSec(settings)
  if (isSilenced(left) || isSilenced(right)) return 'too-busy'
  return cluster.headroom.admits(left.reported, right.reported) ? undefined : 'may-overload'
}

function areCold({ state }: ProjectedCluster, left: ProjectedRange, right: ProjectedRange): boolean {
  return left.reported.loadMaxPerSec + right.reported.loadMaxPerSec <= coldPerSec(state.settings)
}

function coldPerSec({ splitLoadPerSec, balanceLoadMinPerSec }: PlacementSettings): number {
  return splitLoadPerSec === Number.POSITIVE_INFINITY ? balanceLoadMinPerSec : splitLoadPerSec / 2
}

/** Merges with the right neighbour, after moving that neighbour's replicas to the same nodes. */
export function chooseMerge(cluster: ProjectedCluster, left: ProjectedRange): RuleChoice {
  const right = cluster.ranges[left.at + 1]
  if (right === undefined) return 'no-right-neighbour'
  if (left.partner !== right) return whyNotMerged(cluster, left, right) ?? whyUnpaired(cluster, left, right)
  const blocked = whyBlocked(left) ?? whyBlocked(right)
  return blocked ?? chooseAlignment(cluster, left, right)
}

function whyUnpaired(cluster: ProjectedCluster, left: ProjectedRange, right: ProjectedRange): RefusalCode {
  if (left.partner !== undefined || right.partner !== undefined) return 'paired-elsewhere'
  const reason = whyNotPaired(cluster, left, right)
  if (reason !== undefined) return reason
  return cluster.ranges.length <= cluster.state.settings.rangesMin ? 'few-ranges' : 'enough-under-way'
}

function chooseAlignment(cluster: ProjectedCluster, left: ProjectedRange, right: ProjectedRange): RuleChoice {
  const wanted = left.members.filter((node) => !right.members.includes(node))
  const unwanted = right.members.filter((node) => !left.members.includes(node))
  if (wanted.length === 0 && unwanted.length === 0) {
    return { code: 'small-neighbours', operator: { kind: 'merge', rangeId: left.rangeId, rightId: right.rangeId } }
  }
  // A leader that can hand over is not replaced. It hands over once the other replicas are in
  // place.
  const movable = unwanted.filter((node) => node !== right.leader || hasNoTransferTarget(right))
  if (movable.length === 0) return handOver(right)
  const wait = whyNotMovable(cluster, right, 'merge')
  if (wait !== undefined) return wait
  let best: { from: ProjectedNode; to: ProjectedNode; gain: number } | undefined
  for (const from of movable) {
    for (const to of wanted) {
      if (whyNotMovableTo(cluster, right, from, to, 'merge') !== undefined) continue
      const gain = cluster.diversityGain(right, from, to)
      if (best === undefined || gain > best.gain) best = { from, to, gain }
    }
  }
  if (best === undefined) return 'enough-under-way'
  return { code: 'align-for-merge', operator: replacement(right, best.from, best.to) }
}

function handOver(right: ProjectedRange): RuleChoice {
  const { leader, voters, partner } = right
  const mayLead = (node: ProjectedNode): boolean => node.isTrusted && node.rank <= bestRank(voters)
  const to = voters.find((node) => partner?.members.includes(node) && mayLead(node) && !wouldDecline(right, node))
  if (to === undefined || leader === undefined) return 'no-target'
  return { code: 'align-for-merge', operator: transfer(right, leader, to) }
}
