import { SYSTEM_RANGE_ID, splitKeyspace } from '@cordillera/ranges'
import { replacement, transfer, whyBlocked, whyNotMovable, whyNotMovableTo, wouldDecline } from './candidates.js'
import type { PlacementSettings } from './cluster-picture.js'
import type { Choice } from './operator.js'
import type { ProjectedNode, ProjectedRange, Projection } from './projection.js'
import type { RefusalCode } from './reasons.js'

export function chooseSizeSplit(cluster: Projection, range: ProjectedRange): Choice {
  const { picture, rangeId } = range
  const { rangeSplitBytes, splitsMax } = cluster.picture.settings
  if (rangeId === SYSTEM_RANGE_ID) return 'system-range'
  if (picture.bytes <= rangeSplitBytes) return 'below-limits'
  const blocked = whyBlocked(range)
  if (blocked !== undefined) return blocked
  if (cluster.splits >= splitsMax) return 'enough-under-way'
  return { code: 'size', operator: { kind: 'split', rangeId } }
}

/** Pairs neighbours for merging, from the left. Balancing then leaves their replicas alone. */
export function pairForMerges(cluster: Projection): void {
  const { ranges, picture } = cluster
  const pairsMax = Math.min(picture.settings.mergesMax, ranges.length - picture.settings.rangesMin)
  let pairs = 0
  for (let i = 0; i + 1 < ranges.length && pairs < pairsMax; i++) {
    const [left, right] = [ranges[i]!, ranges[i + 1]!]
    if (whyNotMerged(cluster, left, right) !== undefined || whyNotPaired(cluster, left, right) !== undefined) continue
    left.partner = right
    right.partner = left
    pairs++
    i++
  }
}

/** Temporary obstacles. A blocked pair must not keep other pairs from merging. */
function whyNotPaired(cluster: Projection, left: ProjectedRange, right: ProjectedRange): RefusalCode | undefined {
  for (const { leader, state } of [left, right]) {
    if (leader === undefined) return 'no-leader'
    if (state === 'joint' || state === 'local-repair') return state
  }
  if (!right.members.every(({ isUp }) => isUp) || !left.members.every(({ isUp }) => isUp)) return 'node-down'
  if (left.members.some((node) => !node.receives && !right.members.includes(node))) return 'no-target'
  return cluster.diversity(left.voters) < cluster.diversity(right.voters) ? 'loses-spread' : undefined
}

/** A merged range must stay within half the split limits, so that it is not split again. */
function whyNotMerged({ picture }: Projection, left: ProjectedRange, right: ProjectedRange): RefusalCode | undefined {
  const { rangeMergeBytes, rangeSplitBytes, mergeCooldownMs } = picture.settings
  if (left.rangeId === SYSTEM_RANGE_ID || right.rangeId === SYSTEM_RANGE_ID) return 'system-range'
  const [a, b] = [left.picture, right.picture]
  if (Math.max(a.bytes, b.bytes) >= rangeMergeBytes || a.bytes + b.bytes > rangeSplitBytes / 2) return 'too-large'
  if (a.loadMaxPerSec + b.loadMaxPerSec > coldPerSec(picture.settings)) return 'too-busy'
  if (picture.nowMs - Math.max(a.lastChangedMs, b.lastChangedMs) < mergeCooldownMs) return 'cooldown'
  if (b.startIsPinned === true) return 'pinned-boundary'
  const boundary = splitKeyspace(b.descriptor.start)
  return boundary === undefined || boundary.key === '' ? 'keyspace-boundary' : undefined
}

function coldPerSec({ splitLoadPerSec, balanceLoadMinPerSec }: PlacementSettings): number {
  return splitLoadPerSec === Number.POSITIVE_INFINITY ? balanceLoadMinPerSec : splitLoadPerSec / 2
}

/** Merges with the right neighbour, after moving that neighbour's replicas to the same nodes. */
export function chooseMerge(cluster: Projection, left: ProjectedRange): Choice {
  const right = cluster.ranges[left.at + 1]
  if (right === undefined) return 'no-right-neighbour'
  const reason = whyNotMerged(cluster, left, right)
  if (reason !== undefined) return reason
  if (left.partner !== right) return whyUnpaired(cluster, left, right)
  const blocked = whyBlocked(left) ?? whyBlocked(right)
  return blocked ?? chooseAlignment(cluster, left, right)
}

function whyUnpaired(cluster: Projection, left: ProjectedRange, right: ProjectedRange): RefusalCode {
  if (left.partner !== undefined || right.partner !== undefined) return 'paired-elsewhere'
  const reason = whyNotPaired(cluster, left, right)
  if (reason !== undefined) return reason
  return cluster.ranges.length <= cluster.picture.settings.rangesMin ? 'few-ranges' : 'enough-under-way'
}

function chooseAlignment(cluster: Projection, left: ProjectedRange, right: ProjectedRange): Choice {
  const wanted = left.members.filter((node) => !right.members.includes(node))
  const unwanted = right.members.filter((node) => !left.members.includes(node))
  if (wanted.length === 0 && unwanted.length === 0) {
    return { code: 'small-and-cold', operator: { kind: 'merge', rangeId: left.rangeId, rightId: right.rangeId } }
  }
  // A leader cannot be replaced, so it hands over once the other replicas are in place.
  const movable = unwanted.filter((node) => node !== right.leader || right.voters.length === 1)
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

function handOver(right: ProjectedRange): Choice {
  const { leader, voters, partner } = right
  const to = voters.find((node) => partner?.members.includes(node) && node.mayLead && !wouldDecline(right, node))
  if (to === undefined || leader === undefined) return 'no-target'
  return { code: 'align-for-merge', operator: transfer(right, leader, to) }
}
