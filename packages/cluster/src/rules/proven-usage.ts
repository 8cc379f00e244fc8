import type { NodeId } from '@cordillera/base'
import { limitsOf } from './bottleneck.js'
import type { ClusterPicture, NodePicture, RangePicture } from './cluster-picture.js'
import {
  addUsage,
  combineUsage,
  followerUsage,
  leaderUsage,
  NO_USAGE,
  type Rates,
  type Resource,
  type Usage,
  type Utilization,
} from './resources.js'

/** The time between two samples. A usage is proven once a node has carried it in both. */
const SAMPLE_MS = 20_000
/** Below this utilization, a resource has room to spare. It lies well below `FULL_UTILIZATION`. */
const ROOMY: Utilization = { cpu: 0.7, link: 0.25, disk: 0.25 }

/**
 * Remembers the highest usage that any node has carried with room to spare. Nobody knows the
 * capacity of a link or a disk, but it is at least that much. So busy ranges may merge as long as
 * no node exceeds it: after a hiccup, that leads back to the former ranges, and after a real
 * overload, it does not. See decision 0017.
 */
export class ProvenUsage {
  usage = NO_USAGE
  /** The resources that were limits in the last picture. */
  #limits: readonly Resource[] | undefined
  /** What each node carried at the last sample. A part without room to spare counts as 0. */
  #carried = new Map<NodeId, Usage>()
  /** The same, for what the last two samples of each node have proven. */
  readonly #latest = new Map<NodeId, Usage>()
  #sampledAtMs = Number.NEGATIVE_INFINITY

  /** A new driver learns from the nodes what the former one had proven. */
  inherit(usage: Usage): void {
    if (this.#limits === undefined) this.usage = combineUsage(this.usage, usage, Math.max)
  }

  observe({ nowMs, nodes, ranges }: ClusterPicture): void {
    const [known, limits] = [this.#limits, limitsOf(nodes)]
    this.#limits = limits
    if (limits.some((limit) => known?.includes(limit) === false)) this.#forgetOldProofs()
    if (nowMs - this.#sampledAtMs < SAMPLE_MS) return
    this.#sampledAtMs = nowMs
    const usages = usageByNode(ranges)
    const former = this.#carried
    this.#carried = new Map()
    for (const node of nodes) {
      const carried = withRoomToSpare(node, usages.get(node.nodeId) ?? NO_USAGE)
      this.#carried.set(node.nodeId, carried)
      const proven = combineUsage(carried, former.get(node.nodeId) ?? NO_USAGE, Math.min)
      this.usage = combineUsage(this.usage, proven, Math.max)
      const latest = this.#latest.get(node.nodeId) ?? NO_USAGE
      this.#latest.set(
        node.nodeId,
        combineUsage(proven, latest, (now, before) => now || before),
      )
    }
  }

  /** A new limit may mean that the nodes have become slower, so only their latest proofs still hold. */
  #forgetOldProofs(): void {
    this.usage = [...this.#latest.values()].reduce((most, usage) => combineUsage(most, usage, Math.max), NO_USAGE)
    this.#latest.clear()
  }
}

function withRoomToSpare({ utilization, limits }: NodePicture, { cpu, written, sent }: Usage): Usage {
  const hasRoom = (resource: Resource): boolean => !limits.includes(resource) && utilization[resource] < ROOMY[resource]
  return {
    cpu: hasRoom('cpu') ? cpu : 0,
    written: hasRoom('link') && hasRoom('disk') ? written : 0,
    sent: hasRoom('link') ? sent : 0,
  }
}

type PlacedRates = Rates & Pick<RangePicture, 'descriptor' | 'leader'>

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
