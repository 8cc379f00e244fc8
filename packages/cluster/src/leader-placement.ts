import type { Clock, Logger, NodeId } from '@cordillera/base'
import type { Descriptor } from '@cordillera/ranges'
import type { Replica, ReplicaLinks, Replicas } from '@cordillera/replicas'
import {
  decideLeaderTransfers,
  defaultTransferLimits,
  type LedRange,
  preferredLeader,
  takeTransfers,
} from './rules/leader-transfers.js'

/**
 * Carries out where leaders should be: the decisions are `placement`'s, pure; this looks at what this node leads and
 * sees, and asks for elections and transfers.
 *
 * A group that has no leader when enough of its nodes are up is campaigned for by the node that should lead it, a few hundred
 * at a time, so that a starting cluster need not wait for election timeouts; where that node does not come, soon after by
 * another one. Leaderships that belong elsewhere are handed over a few at a time, to nodes that have been up for a while, have
 * caught up, and whose stores are fit to lead.
 */
export interface LeaderPlacementDeps {
  readonly nodeId: NodeId
  readonly replicas: Replicas
  readonly links: ReplicaLinks
  readonly clock: Clock
  readonly logger: Logger
}

/** After so long without its word the placement driver is not at work. */
const DRIVER_SILENT_MS = 10_000
/** Nodes of a cluster that starts come one after the other: what one that is not there yet should lead is left to it for so long. */
const LATECOMER_MS = 1_000

export class LeaderPlacement {
  readonly #deps: LeaderPlacementDeps
  readonly #upSince = new Map<NodeId, number>()
  #driverHeardAt = Number.NEGATIVE_INFINITY
  /** Until then others may come for what is not led yet; infinite: nothing is waited for. */
  #awaitsUntil = Number.POSITIVE_INFINITY

  constructor(deps: LeaderPlacementDeps) {
    this.#deps = deps
  }

  /** This node has started: what it can lead alone, it leads. */
  onStart(): void {
    this.onLinkUp(this.#deps.nodeId)
  }

  /** A link has come up: campaigns where this node should lead and nobody is known to. */
  onLinkUp(node: NodeId): void {
    const nowMs = this.#deps.clock.now()
    this.#upSince.set(node, nowMs)
    this.#awaitsUntil = nowMs + LATECOMER_MS
    this.#campaign(this.#knownNodes())
  }

  /** For what nobody leads and this node should, as long as only these can. */
  #campaign(candidates: ReadonlySet<NodeId>): void {
    const { replicas, nodeId } = this.#deps
    const live = this.#liveNodes()
    const fit = new Set([...candidates].filter((each) => replicas.stores.isHealthy(each)))
    for (const replica of replicas.replicas()) {
      if (replica.core.role !== 'follower' || replica.core.leader !== 0) continue
      const preferred = preferredLeader(replica.descriptor, fit) || preferredLeader(replica.descriptor, candidates)
      if (preferred !== nodeId) continue
      if (isMajority(replica.descriptor, live)) replicas.campaigns.add(replica)
    }
  }

  /** The placement driver is at work: it balances leaderships, and this leaves it alone as long as it is heard. */
  onDriverHeard(): void {
    this.#driverHeardAt = this.#deps.clock.now()
  }

  /** Hands over what should be led elsewhere. */
  onSecond(): void {
    const { nodeId: self, clock, replicas, logger } = this.#deps
    const { stores } = replicas
    if (clock.now() >= this.#awaitsUntil) {
      this.#awaitsUntil = Number.POSITIVE_INFINITY
      this.#campaign(this.#liveNodes())
    }
    // What can leave is handed over as it is; the rest stays where it is.
    if (stores.isUnhealthy) return
    const nowMs = clock.now()
    if (nowMs - this.#driverHeardAt < DRIVER_SILENT_MS) return
    const led: LedRange[] = []
    const leaders = new Map<NodeId, number>()
    for (const replica of replicas.replicas()) {
      const leader = replica.core.role === 'leader' ? self : replica.nodeOf(replica.core.leader)
      leaders.set(leader, (leaders.get(leader) ?? 0) + 1)
      if (leader === self) led.push(this.#ledRange(replica))
    }
    const nodes = [...this.#knownNodes()].map((nodeId) => ({
      nodeId,
      isUp: this.#isUp(nodeId),
      upSinceMs: this.#upSince.get(nodeId) ?? nowMs,
      isDraining: replicas.leaderships.drainingNodes.has(nodeId) || !stores.isHealthy(nodeId),
      leaders: leaders.get(nodeId) ?? 0,
    }))
    const decisions = decideLeaderTransfers({ self, nowMs, nodes, led }, defaultTransferLimits)
    for (const { rangeId, to, reason } of takeTransfers(decisions)) {
      if (replicas.leaderships.move(replicas.replica(rangeId)!, 'balance', to) !== 'moving') continue
      logger.debug('leader-transfer', { rangeId, to, reason })
    }
  }

  #ledRange(replica: Replica): LedRange {
    const { core, descriptor } = replica
    const lagEntries = new Map<NodeId, number>()
    for (const { nodeId, replicaId } of descriptor.replicas) {
      const progress = core.progressOf(replicaId)
      // Of a resting group it is not known who would answer; of any other, who is silent is no candidate.
      if (progress?.recentlyActive === true || (progress !== undefined && core.quiescent)) {
        lagEntries.set(nodeId, core.lastIndex - progress.matchIndex)
      }
    }
    return { descriptor, isTransferring: core.transferee !== 0, lagEntries }
  }

  #knownNodes(): Set<NodeId> {
    const nodes = new Set<NodeId>()
    for (const replica of this.#deps.replicas.replicas()) {
      for (const { nodeId } of replica.descriptor.replicas) nodes.add(nodeId)
    }
    return nodes
  }

  #liveNodes(): Set<NodeId> {
    return new Set([...this.#knownNodes()].filter((nodeId) => this.#isUp(nodeId)))
  }

  #isUp(nodeId: NodeId): boolean {
    return nodeId === this.#deps.nodeId || this.#deps.links.isUp(nodeId)
  }
}

function isMajority(descriptor: Descriptor, live: ReadonlySet<NodeId>): boolean {
  const voters = descriptor.replicas.filter(({ type }) => type !== 'learner')
  const up = voters.filter(({ nodeId }) => live.has(nodeId)).length
  return up * 2 > voters.length
}
