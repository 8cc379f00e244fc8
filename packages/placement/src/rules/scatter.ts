import type { Key } from '@cordillera/base'
import { type Span, spansOverlap } from '@cordillera/ranges'
import {
  allowsSoon,
  canTakeOver,
  canTransfer,
  replaceableVoters,
  replacement,
  transfer,
  whyNotMovable,
  whyNotMovableTo,
} from './candidates.js'
import type { ClusterState } from './cluster-state.js'
import type { Operator } from './operator.js'
import { ProjectedCluster, type ProjectedNode, type ProjectedRange } from './projected-cluster.js'

/** Chooses the ranges that overlap `span`, or else those that start at `keys`. */
export type ScatterRequest = { readonly keys: readonly Key[]; readonly span?: Span }

/** The reason of the splits and moves of a scatter. */
export const SCATTER_REASON = {
  code: 'scatter',
  detail: 'a command, an import or a restore asked for a scatter',
} as const

/**
 * Evens out the replicas and leaders of the chosen ranges alone. Balancing counts all ranges alike,
 * so it would move full ranges to make up for new, empty ones.
 */
export function decideScatter(state: ClusterState, { keys, span }: ScatterRequest): Operator[] | 'done' {
  const cluster = new ProjectedCluster(state)
  const starts = new Set(keys)
  const ranges = cluster.ranges
    .filter(({ reported: { descriptor } }) => (span ? spansOverlap(span, descriptor) : starts.has(descriptor.start)))
    .sort((a, b) => a.reported.bytes - b.reported.bytes || a.rangeId - b.rangeId)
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
  const free = ranges.filter(({ status, leader }) => status === 'free' && leader !== undefined)
  const operators: Operator[] = []
  const take = (range: ProjectedRange, operator: Operator): void => {
    operators.push(operator)
    count(range, -1)
    cluster.apply(operator, 'decided')
    count(range, 1)
  }
  for (const range of free) {
    const leader = range.leader!
    const relieves = (to: ProjectedNode) => maySucceed(leader, to) && gapOf(leaders, leader, to) > GAP_MIN
    const successor = range.voters.find(
      (to) => relieves(to) && canTakeOver(range, to) && canTransfer(cluster, leader, to),
    )
    const move = whyNotMovable(cluster, range) === undefined && bestMove(cluster, range, replicas)
    if (move && move.gap >= widest / 2 && whyNotMovableTo(cluster, range, move.from, move.to) === undefined)
      take(range, replacement(range, move.from, move.to, move.from === leader || relieves(move.to)))
    else if (successor !== undefined) take(range, transfer(range, leader, successor))
  }
  // Moves shift leaderships too, so chains wait for the last of them.
  if (widest === 0 && free.length === ranges.length) {
    const chosen = new Set(ranges)
    for (const from of cluster.nodes.toSorted((a, b) => leaders[b.at]! / b.size - leaders[a.at]! / a.size))
      for (const { range, to } of findChain(cluster, chosen, from, leaders))
        take(range, transfer(range, range.leader!, to))
  }
  const isWaiting = widest > 0 || free.length < ranges.length || cluster.trusted.length < cluster.receivers.length
  return isWaiting || operators.length > 0 ? operators : 'done'
}

/** A preferred node keeps its leaderships even while it is too new to be given more. */
function maySucceed(leader: ProjectedNode, to: ProjectedNode): boolean {
  return to.mayLead && to.rank <= leader.rank
}

interface Handover {
  readonly range: ProjectedRange
  readonly to: ProjectedNode
}

/**
 * The shortest chain of transfers from `start` to a node with too few leaderships, or else none.
 * The two may share no range. Each node between them gains one leadership and gives up another.
 */
function findChain(
  cluster: ProjectedCluster,
  ranges: ReadonlySet<ProjectedRange>,
  start: ProjectedNode,
  leaders: readonly number[],
): readonly Handover[] {
  const isEnd = (to: ProjectedNode): boolean => gapOf(leaders, start, to) > GAP_MIN
  if (!cluster.leading.some(isEnd)) return []
  // The loop also visits the entries that it adds, which makes it a breadth-first search.
  const chains = new Map<ProjectedNode, readonly Handover[]>([[start, []]])
  for (const [from, chain] of chains) {
    if (isEnd(from)) return chain
    for (const range of from.held) {
      if (range.leader !== from || range.status !== 'free' || !ranges.has(range)) continue
      for (const to of range.voters) {
        if (!chains.has(to) && maySucceed(from, to) && canTakeOver(range, to) && canTransfer(cluster, from, to))
          chains.set(to, [...chain, { range, to }])
      }
    }
  }
  return []
}

/** A move across a wider gap lowers the sum of `count² / size`, so a scatter terminates. */
const GAP_MIN = 1 + 1e-9

/** How much more `from` has than `to`, for their sizes. At size 1, it is the plain difference. */
function gapOf(counts: readonly number[], from: ProjectedNode, to: ProjectedNode): number {
  return (counts[from.at]! - 1 / 2) / from.size - (counts[to.at]! + 1 / 2) / to.size + 1
}

/** Closes the widest gap in `replicas`. */
function bestMove(cluster: ProjectedCluster, range: ProjectedRange, replicas: readonly number[]) {
  let best: { from: ProjectedNode; to: ProjectedNode; gap: number; total: number } | undefined
  for (const from of replaceableVoters(range).filter(({ at }) => at >= 0))
    for (const to of cluster.receivers) {
      const [gap, total] = [gapOf(replicas, from, to), from.replicas / from.size - to.replicas / to.size]
      if (gap <= GAP_MIN || (best && (gap - best.gap || total - best.total) <= 0)) continue
      if (allowsSoon(whyNotMovableTo(cluster, range, from, to))) best = { from, to, gap, total }
    }
  return best
}
