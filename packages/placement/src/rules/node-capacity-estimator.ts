import type { NodeId } from '@cordillera/base'
import { LOAD_MEMORY_MS } from './bottleneck-detector.js'
import { type ClusterState, type ReportedNode, type ReportedRange, weightOf } from './cluster-state.js'
import {
  addUsage,
  combineUsage,
  FULL_UTILIZATION,
  followerUsage,
  leaderUsage,
  NO_USAGE,
  RESOURCES,
  type RequestRates,
  type Resource,
  type Usage,
  type Utilization,
} from './resources.js'

/** The time between two samples. A usage is proven once a node has carried it in both. */
const SAMPLE_MS = 20_000
/**
 * Below this utilization, a resource has room to spare. The values for a link and a disk are low,
 * because even an occasional queue means that little room is left.
 */
export const SPARE_UTILIZATION: Utilization = { cpu: FULL_UTILIZATION.cpu, link: 0.25, disk: 0.25 }
/**
 * The fraction of an ordinary proof that counts. Otherwise noise would let each merge go a little
 * beyond the last, until a node is full.
 */
const SAFE_FRACTION = 0.75

/** The part of a driver's memory that the nodes keep for its successor. */
export type CapacityEstimate = Pick<NodeCapacityEstimator, 'usage' | 'lastBottlenecks'>

/**
 * Remembers how much usage a node has carried with room to spare. Nobody knows the capacity of a
 * link or a disk, but it is at least that much. So busy ranges may merge as long as no node exceeds
 * it: after a hiccup, that leads back to the former ranges, and after a real overload, it does not.
 * All figures are per unit of a node's weight. See decision 0017.
 */
export class NodeCapacityEstimator {
  usage = NO_USAGE
  /** The resources that were bottlenecks most recently. They are the likeliest to fill again. */
  lastBottlenecks: readonly Resource[] = []
  /**
   * The usage of the busiest node when all nodes last had room to spare, for each part by itself.
   * It is forgotten when the bottlenecks end, because the merges that follow may refute it.
   */
  #lastCalm = NO_USAGE
  /** The bottlenecks in the last cluster state. */
  #bottlenecks: readonly Resource[] | undefined
  /** The usage of each node at the last sample. A part without room to spare counts as 0. */
  #carried = new Map<NodeId, Usage>()
  #sampledAtMs = Number.NEGATIVE_INFINITY

  /** A new driver learns from the nodes what the former one had proven. */
  inherit({ usage, lastBottlenecks }: CapacityEstimate): void {
    if (this.#bottlenecks !== undefined) return
    this.usage = combineUsage(this.usage, usage, Math.max)
    this.#lastCalm = this.usage
    if (lastBottlenecks.length > 0) this.lastBottlenecks = lastBottlenecks
  }

  observe({ nowMs, nodes, ranges }: ClusterState): void {
    const known = this.#bottlenecks
    this.#bottlenecks = nodes.flatMap((node) => currentBottlenecks(node, nowMs))
    if (this.#bottlenecks.length === 0 && known !== undefined && known.length > 0) this.#lastCalm = NO_USAGE
    if (this.#bottlenecks.length > 0)
      this.lastBottlenecks = RESOURCES.filter((resource) => this.#bottlenecks!.includes(resource))
    const begun = this.#bottlenecks.filter((resource) => known?.includes(resource) === false)
    if (begun.length > 0) {
      // The way back leads to the state just before the bottleneck. Older proofs of its resource
      // are void, because the nodes may have become slower.
      const kept = without(this.usage, (resource) => begun.includes(resource))
      this.usage = combineUsage(kept, this.#lastCalm, Math.max)
    }
    if (nowMs - this.#sampledAtMs < SAMPLE_MS) return
    this.#sampledAtMs = nowMs
    this.#sample(
      nodes.filter(({ liveness }) => liveness.kind === 'up'),
      usageByNode(ranges),
    )
  }

  #sample(nodes: readonly ReportedNode[], usages: ReadonlyMap<NodeId, Usage>): void {
    const former = this.#carried
    this.#carried = new Map()
    let most = NO_USAGE
    for (const node of nodes) {
      const perWeight = addUsage(NO_USAGE, usages.get(node.nodeId) ?? NO_USAGE, 1 / weightOf(node))
      const carried = without(perWeight, (resource) => lacksRoom(node, resource))
      this.#carried.set(node.nodeId, carried)
      most = combineUsage(most, combineUsage(carried, former.get(node.nodeId) ?? NO_USAGE, Math.min), Math.max)
    }
    this.usage = combineUsage(this.usage, most, (proven, latest) => Math.max(proven, SAFE_FRACTION * latest))
    // A full resource slows the requests down, and so lowers the usage of the other resources too.
    if (nodes.some(({ utilization }) => RESOURCES.some((one) => utilization[one] >= FULL_UTILIZATION[one]))) return
    const calm = without(most, (resource) => nodes.some((node) => lacksRoom(node, resource)))
    this.#lastCalm = combineUsage(calm, this.#lastCalm, (latest, before) => latest || before)
  }
}

/**
 * A node that is down cannot report that its bottlenecks have ended. They count for as long as they
 * could last, so that they are not new if it returns with them.
 */
function currentBottlenecks({ liveness, bottlenecks }: ReportedNode, nowMs: number): readonly Resource[] {
  return liveness.kind === 'up' || nowMs - liveness.sinceMs < LOAD_MEMORY_MS ? bottlenecks : []
}

function lacksRoom({ utilization, bottlenecks }: ReportedNode, resource: Resource): boolean {
  return bottlenecks.includes(resource) || utilization[resource] >= SPARE_UTILIZATION[resource]
}

/** Sets those parts of a usage to 0 that need an excluded resource. */
function without({ cpu, written, sent }: Usage, isExcluded: (resource: Resource) => boolean): Usage {
  return {
    cpu: isExcluded('cpu') ? 0 : cpu,
    written: isExcluded('link') || isExcluded('disk') ? 0 : written,
    sent: isExcluded('link') ? 0 : sent,
  }
}

type PlacedRates = RequestRates & Pick<ReportedRange, 'descriptor' | 'leader'>

/** The usage of each node that has busy ranges. Unlike that of a projection, it is not weighted. */
export function usageByNode(ranges: Iterable<PlacedRates>): Map<NodeId, Usage> {
  const usages = new Map<NodeId, Usage>()
  for (const range of ranges) {
    if (range.readsPerSec + range.writesPerSec === 0) continue
    const voters = range.descriptor.replicas.filter(({ type }) => type !== 'learner' && type !== 'outgoing')
    for (const { nodeId } of voters) {
      const usage = nodeId === range.leader ? leaderUsage(range, voters.length - 1) : followerUsage(range)
      usages.set(nodeId, addUsage(usages.get(nodeId) ?? NO_USAGE, usage))
    }
  }
  return usages
}
