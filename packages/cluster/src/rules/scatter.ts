import type { Key } from '@cordillera/base'
import { type Span, spansOverlap } from '@cordillera/ranges'
import { canReceive, canSend, canTakeOver, canTransfer, mayHold, replacement, transfer } from './candidates.js'
import type { ClusterPicture } from './cluster-picture.js'
import type { Operator } from './operator.js'
import { type ProjectedNode, type ProjectedRange, Projection } from './projection.js'

/** Chooses the ranges that overlap `span`, or else those that start at `keys`. */
export type Scatter = { readonly keys: readonly Key[]; readonly span?: Span }

/** Evens out the replicas and leaders of the chosen ranges alone. See decision 0007. */
export function decideScatter(picture: ClusterPicture, { keys, span }: Scatter): Operator[] | 'done' {
  const cluster = new Projection(picture)
  const starts = new Set(keys)
  const ranges = cluster.ranges
    .filter(({ picture: { descriptor } }) => (span ? spansOverlap(span, descriptor) : starts.has(descriptor.start)))
    .sort((a, b) => a.picture.bytes - b.picture.bytes || a.rangeId - b.rangeId)
  // Until the last split, the counts say nothing.
  if (ranges.length < starts.size) return []
  const [replicas, leaders] = [cluster.nodes.map(() => 0), cluster.nodes.map(() => 0)]
  const count = ({ members, leader }: ProjectedRange, sign: number): void => {
    for (const { at } of members) replicas[at]! += sign
    if (leader !== undefined) leaders[leader.at]! += sign
  }
  for (const range of ranges) count(range, 1)
  // Wide gaps close first, or replicas would move twice.
  const widest = ranges.reduce((gap, range) => Math.max(gap, bestMove(cluster, range, replicas)?.gap ?? 0), 0)
  const free = ranges.filter(({ state, leader }) => state === 'free' && leader !== undefined)
  const operators: Operator[] = []
  for (const range of free) {
    const leader = range.leader!
    const relieves = ({ mayLead, at }: ProjectedNode) => mayLead && leaders[leader.at]! - leaders[at]! >= 2
    const heir = range.voters.find((to) => relieves(to) && canTakeOver(range, to) && canTransfer(cluster, leader, to))
    const move = canSend(cluster, range) && range.voters.every(({ isUp }) => isUp) && bestMove(cluster, range, replicas)
    if (move && move.gap >= widest / 2 && canReceive(cluster, move.to, range))
      operators.push(replacement(range, move.from, move.to, move.from === leader || relieves(move.to)))
    else if (heir !== undefined) operators.push(transfer(range, leader, heir))
    else continue
    count(range, -1)
    cluster.apply(operators.at(-1)!, 'decided')
    count(range, 1)
  }
  const isWaiting = widest > 0 || free.length < ranges.length || cluster.leading.length < cluster.receivers.length
  return isWaiting || operators.length > 0 ? operators : 'done'
}

/** Closes the widest gap in `replicas`. It needs a gap of two, so a scatter terminates. */
function bestMove(cluster: Projection, range: ProjectedRange, replicas: readonly number[]) {
  let best: { from: ProjectedNode; to: ProjectedNode; gap: number; total: number } | undefined
  for (const from of range.voters.filter(
    (node) => node.at >= 0 && (node !== range.leader || range.voters.length === 1),
  ))
    for (const to of cluster.receivers) {
      const [gap, total] = [replicas[from.at]! - replicas[to.at]!, from.replicas - to.replicas]
      if (gap < 2 || (best && (gap - best.gap || total - best.total) <= 0) || !cluster.shares.hasRoomFor(to, range))
        continue
      if (mayHold(range, to, from) && cluster.diversityGain(range, from, to) >= 0) best = { from, to, gap, total }
    }
  return best
}
