import type { Clock, NodeId } from '@cordillera/base'
import type { Descriptor } from '@cordillera/ranges'
import type { MultiRaftHost, ReplicaLinks } from '@cordillera/replicas'

export interface StartupCampaignerDeps {
  readonly nodeId: NodeId
  readonly replicas: MultiRaftHost
  readonly links: ReplicaLinks
  readonly clock: Clock
}

/** Nodes start one after another. A range waits this long for its preferred leader. */
const LATECOMER_MS = 1_000

/**
 * Campaigns in the ranges that prefer this node, as soon as they have a quorum. A starting cluster
 * then need not wait for election timeouts. Only the driver balances leaderships. A second balancer
 * here could undo its moves.
 */
export class StartupCampaigner {
  readonly #deps: StartupCampaignerDeps
  #latecomerDeadline = Number.POSITIVE_INFINITY

  constructor(deps: StartupCampaignerDeps) {
    this.#deps = deps
  }

  /** Call this at the start, and whenever a link comes up. */
  onNodeUp(): void {
    this.#latecomerDeadline = this.#deps.clock.now() + LATECOMER_MS
    this.#campaign(this.#knownNodes())
  }

  /** Campaigns in each leaderless range that prefers this node among `candidates`. */
  #campaign(candidates: ReadonlySet<NodeId>): void {
    const { replicas, nodeId } = this.#deps
    const live = this.#liveNodes()
    const healthy = new Set([...candidates].filter((each) => replicas.storeMonitor.isHealthy(each)))
    for (const replica of replicas.replicas()) {
      if (replica.core.role !== 'follower' || replica.core.leader !== 0) continue
      const preferred = preferredLeader(replica.descriptor, healthy) || preferredLeader(replica.descriptor, candidates)
      if (preferred !== nodeId) continue
      if (hasLiveQuorum(replica.descriptor, live)) replicas.campaignLimiter.add(replica)
    }
  }

  onSecond(): void {
    if (this.#deps.clock.now() < this.#latecomerDeadline) return
    this.#latecomerDeadline = Number.POSITIVE_INFINITY
    this.#campaign(this.#liveNodes())
  }

  #knownNodes(): Set<NodeId> {
    const nodes = new Set<NodeId>()
    for (const replica of this.#deps.replicas.replicas()) {
      for (const { nodeId } of replica.descriptor.replicas) nodes.add(nodeId)
    }
    return nodes
  }

  #liveNodes(): Set<NodeId> {
    const { nodeId, links } = this.#deps
    return new Set([...this.#knownNodes()].filter((node) => node === nodeId || links.isUp(node)))
  }
}

/** The node of the first voter among `candidates`, in the descriptor's order, or 0. */
function preferredLeader({ replicas }: Descriptor, candidates: ReadonlySet<NodeId>): NodeId {
  return replicas.find(({ nodeId, type }) => type === 'voter' && candidates.has(nodeId))?.nodeId ?? 0
}

function hasLiveQuorum(descriptor: Descriptor, live: ReadonlySet<NodeId>): boolean {
  const voters = descriptor.replicas.filter(({ type }) => type !== 'learner')
  const up = voters.filter(({ nodeId }) => live.has(nodeId)).length
  return up * 2 > voters.length
}
