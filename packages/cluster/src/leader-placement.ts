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

export interface LeaderPlacementDeps {
  readonly nodeId: NodeId
  readonly replicas: Replicas
  readonly links: ReplicaLinks
  readonly clock: Clock
  readonly logger: Logger
}

const DRIVER_SILENT_MS = 10_000
/** Nodes start one after another. A range waits this long for its preferred leader. */
const LATECOMER_MS = 1_000

/**
 * Places leaders without the driver, on every node. It campaigns as soon as a range has a quorum,
 * so that a starting cluster need not wait for election timeouts. While the driver is silent, it
 * also balances leaderships.
 */
export class LeaderPlacement {
  readonly #deps: LeaderPlacementDeps
  readonly #upSince = new Map<NodeId, number>()
  #driverHeardAt = Number.NEGATIVE_INFINITY
  #latecomerDeadline = Number.POSITIVE_INFINITY

  constructor(deps: LeaderPlacementDeps) {
    this.#deps = deps
  }

  onStart(): void {
    this.onLinkUp(this.#deps.nodeId)
  }

  onLinkUp(node: NodeId): void {
    const nowMs = this.#deps.clock.now()
    this.#upSince.set(node, nowMs)
    this.#latecomerDeadline = nowMs + LATECOMER_MS
    this.#campaign(this.#knownNodes())
  }

  /** Campaigns in each leaderless range that prefers this node among `candidates`. */
  #campaign(candidates: ReadonlySet<NodeId>): void {
    const { replicas, nodeId } = this.#deps
    const live = this.#liveNodes()
    const healthy = new Set([...candidates].filter((each) => replicas.stores.isHealthy(each)))
    for (const replica of replicas.replicas()) {
      if (replica.core.role !== 'follower' || replica.core.leader !== 0) continue
      const preferred = preferredLeader(replica.descriptor, healthy) || preferredLeader(replica.descriptor, candidates)
      if (preferred !== nodeId) continue
      if (hasLiveQuorum(replica.descriptor, live)) replicas.campaigns.add(replica)
    }
  }

  onDriverHeard(): void {
    this.#driverHeardAt = this.#deps.clock.now()
  }

  onSecond(): void {
    const { nodeId: self, clock, replicas, logger } = this.#deps
    const { stores } = replicas
    if (clock.now() >= this.#latecomerDeadline) {
      this.#latecomerDeadline = Number.POSITIVE_INFINITY
      this.#campaign(this.#liveNodes())
    }
    // The leadership mover takes care of an unhealthy store.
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
    for (const { rangeId, to } of takeTransfers(decisions)) {
      if (replicas.leaderships.move(replicas.replica(rangeId)!, 'balance', to) !== 'moving') continue
      logger.debug('leader-transfer', { rangeId, to, reason: 'preferred' })
    }
  }

  #ledRange(replica: Replica): LedRange {
    const { core, descriptor } = replica
    const lagEntries = new Map<NodeId, number>()
    for (const { nodeId, replicaId } of descriptor.replicas) {
      const progress = core.progressOf(replicaId)
      // Skip silent followers, unless the group is quiescent and all of them are silent.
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

function hasLiveQuorum(descriptor: Descriptor, live: ReadonlySet<NodeId>): boolean {
  const voters = descriptor.replicas.filter(({ type }) => type !== 'learner')
  const up = voters.filter(({ nodeId }) => live.has(nodeId)).length
  return up * 2 > voters.length
}
