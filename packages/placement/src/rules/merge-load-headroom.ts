import type { NodeId } from '@cordillera/base'
import { type ClusterState, type ReportedNode, type ReportedRange, weightOf } from './cluster-state.js'
import { usageByNode } from './node-capacity-estimator.js'
import { activityOf, addUsage, combineUsage, NO_USAGE, scaleRates, type Usage } from './resources.js'

/** The peak of a steady load is up to this many times its mean. A higher one is a burst. */
const STEADY_PEAK_FACTOR = 2

/**
 * The usage that merges may still add to each node, before it would carry more for its weight than
 * any node has been seen to carry with room to spare. A range counts with its recent bursts, which
 * may return.
 */
export class MergeLoadHeadroom {
  readonly #usages: Map<NodeId, Usage>
  /** Per unit of weight. */
  readonly #provenUsage: Usage
  readonly #slackPerSec: number
  readonly #nodes: ReadonlyMap<NodeId, ReportedNode>

  constructor({ nodes, ranges, provenUsage = NO_USAGE, settings }: ClusterState) {
    this.#usages = usageByNode(ranges.map(withBursts))
    this.#provenUsage = provenUsage
    this.#slackPerSec = settings.balanceLoadMinPerSec
    this.#nodes = new Map(nodes.map((node) => [node.nodeId, node]))
  }

  /** True if the nodes of `left` can take over the work of `right`. */
  admits(left: ReportedRange, right: ReportedRange): boolean {
    for (const [nodeId, added] of addedByMerge(left, right)) {
      const after = addUsage(this.#usages.get(nodeId) ?? NO_USAGE, added)
      const most = addUsage(NO_USAGE, this.#provenUsage, weightOf(this.#nodes.get(nodeId)))
      if (PARTS.some((part) => added[part] > 0 && after[part] > most[part] + this.#slackPerSec)) return false
    }
    return true
  }

  /** Counts a merge that is going to happen. */
  reserve(left: ReportedRange, right: ReportedRange): void {
    for (const [nodeId, added] of addedByMerge(left, right))
      this.#usages.set(nodeId, addUsage(this.#usages.get(nodeId) ?? NO_USAGE, added))
  }
}

const PARTS = ['cpu', 'written', 'sent'] as const

/** A merged range has the replicas and the leader of its left part. */
function addedByMerge({ descriptor, leader }: ReportedRange, right: ReportedRange): Map<NodeId, Usage> {
  const moved = withBursts(right)
  const before = usageByNode([moved])
  const added = usageByNode([{ ...moved, descriptor, leader }])
  const growth = (after: number, former: number): number => Math.max(0, after - former)
  for (const [nodeId, usage] of added) added.set(nodeId, combineUsage(usage, before.get(nodeId) ?? NO_USAGE, growth))
  return added
}

function withBursts(range: ReportedRange): ReportedRange {
  const activity = activityOf(range)
  const factor = range.loadMaxPerSec / activity
  return activity > 0 && factor > STEADY_PEAK_FACTOR ? { ...range, ...scaleRates(range, factor) } : range
}
