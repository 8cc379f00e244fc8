import type { NodeId } from '@cordillera/base'
import type { Descriptor } from '@cordillera/ranges'
import type { MultiRaftOptions } from './multi-raft-options.js'
import { isSoleVoter } from './open-raft-group.js'
import type { Replica } from './replica.js'
import type { StoreMonitor } from './store/store-monitor.js'

/**
 * Paces the elections of a starting cluster. With thousands at once, replies arrive so late that
 * candidates start over and new leaders step down. A slot is free again when the winner can serve,
 * another leader appears, or an election timeout passes.
 */
export class CampaignLimiter {
  readonly #electionTimeoutTicks: number
  readonly #waiting = new Set<Replica>()
  /** The ticks that each election has left. */
  readonly #running = new Map<Replica, number>()

  constructor(electionTimeoutTicks: number) {
    this.#electionTimeoutTicks = electionTimeoutTicks
  }

  /**
   * A sole voter campaigns at once. Other replicas wait two extra election timeouts, because their
   * preferred leader may still be busy with other ranges.
   */
  onOpened(replicas: Iterable<Replica>): void {
    for (const replica of replicas) {
      if (isSoleVoter(replica.state)) replica.campaign()
      else replica.core.postponeElection(2 * this.#electionTimeoutTicks)
    }
  }

  get isBusy(): boolean {
    return this.#waiting.size > 0
  }

  /** Queues an election. It is skipped if a leader appears first. */
  add(replica: Replica): void {
    this.#waiting.add(replica)
    this.#fill()
  }

  tick(): void {
    for (const [replica, ticks] of this.#running) {
      if (ticks === 0 || hasEnded(replica)) this.#running.delete(replica)
      else this.#running.set(replica, ticks - 1)
    }
    this.#fill()
  }

  #fill(): void {
    for (const replica of this.#waiting) {
      if (this.#running.size >= CAMPAIGNS_MAX) return
      this.#waiting.delete(replica)
      if (replica.isClosed || replica.core.role !== 'follower' || replica.core.leader !== 0) continue
      this.#running.set(replica, this.#electionTimeoutTicks)
      replica.campaign()
    }
  }
}

/** Makes a follower campaign in its turn, without waiting for an election timeout. */
export function abandonLeader(replica: Replica): void {
  const { core, descriptor, shared } = replica
  core.onLeaderUnreachable(turnToCampaign(descriptor, shared, shared.storeMonitor))
  replica.markDirty()
}

/** Makes up for a late election timer, once a request or a candidate needs a leader. */
export function abandonSilentLeader(replica: Replica): void {
  try {
    if (replica.hasLateTimer && !replica.isConnected(replica.core.leader)) abandonLeader(replica)
  } catch (error) {
    replica.onFailed(error)
  }
}

/** The number of connected, healthy voters that precede this node in the descriptor. */
export function turnToCampaign(
  { replicas }: Descriptor,
  { nodeId: self, links }: Pick<MultiRaftOptions, 'nodeId' | 'links'>,
  storeMonitor: Pick<StoreMonitor, 'isHealthy'>,
): number {
  const at = replicas.findIndex(({ nodeId }) => nodeId === self)
  const isCandidate = (nodeId: NodeId): boolean => links.isUp(nodeId) && storeMonitor.isHealthy(nodeId)
  return replicas.filter(({ nodeId, type }, i) => i < at && type === 'voter' && isCandidate(nodeId)).length
}

function hasEnded({ isClosed, isReadyLeader, core }: Replica): boolean {
  return isClosed || isReadyLeader || core.role === 'follower'
}

/** At this limit, three stores on two cores elect the leaders of 10,000 ranges in two seconds. */
export const CAMPAIGNS_MAX = 256
