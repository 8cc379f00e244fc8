import { LEADERLESS_REPLICA_MS } from '@cordillera/base'
import { effectiveReplicas } from '@cordillera/placement'
import type { Replica } from '@cordillera/replicas'
import type { HealthContext } from '../health-context.js'
import type { NodeHealthStats } from '../health-stats/node-health-stats.js'
import { tryVitalZone, zonesOf } from './vital-zone.js'

interface ReplicaStatusCounterDeps extends Pick<HealthContext, 'clock' | 'rpc' | 'members' | 'replicas'> {
  readonly healthStats: NodeHealthStats
}

export interface ReplicaCounts {
  readonly leaders: number
  readonly quiescent: number
  /** Replicas that have had no leader for {@link LEADERLESS_REPLICA_MS}. */
  readonly withoutLeader: number
  /** This and the next two cover only the ranges that this node leads. */
  readonly underReplicated: number
  readonly zoneLossUnsafe: number
  readonly lagEntriesMax: number
}

/** Counts this node's replicas by condition. It asks no other node, so it needs no quorum. */
export class ReplicaStatusCounter {
  /** The cluster setting `replicas`, from the placement driver's last heartbeat reply. */
  replicasSetting = 1
  readonly #deps: ReplicaStatusCounterDeps
  readonly #leaderlessSinceMs = new Map<Replica, number>()

  constructor(deps: ReplicaStatusCounterDeps) {
    this.#deps = deps
  }

  /** Skips quiescent replicas, because they wake up when they lose their leader. */
  onSecond(): void {
    const { replicas, clock } = this.#deps
    const since = this.#leaderlessSinceMs
    for (const replica of since.keys()) if (!this.#lacksLeader(replica)) since.delete(replica)
    for (const replica of replicas.awake()) {
      if (this.#lacksLeader(replica) && !since.has(replica)) since.set(replica, clock.now())
    }
  }

  /** 0 if the replica knows a leader. */
  leaderlessMs(replica: Replica): number {
    const sinceMs = this.#leaderlessSinceMs.get(replica)
    return sinceMs === undefined || replica.leaderNode !== 0 ? 0 : this.#deps.clock.now() - sinceMs
  }

  count(): ReplicaCounts {
    const { replicas, clock, members, healthStats } = this.#deps
    const staying = members.nodeIds().filter((nodeId) => !healthStats.decommissioned.includes(nodeId))
    const machines = new Set(staying.map((nodeId) => members.machineOf(nodeId)))
    const votersWanted = effectiveReplicas(this.replicasSetting, machines.size)
    const zones = zonesOf(members.registered(), healthStats.decommissioned)
    const counts = {
      leaders: 0,
      quiescent: 0,
      withoutLeader: 0,
      underReplicated: 0,
      zoneLossUnsafe: 0,
      lagEntriesMax: 0,
    }
    for (const sinceMs of this.#leaderlessSinceMs.values()) {
      if (clock.now() - sinceMs >= LEADERLESS_REPLICA_MS) counts.withoutLeader++
    }
    for (const replica of replicas.replicas()) {
      if (replica.core.quiescent) counts.quiescent++
      if (replica.core.role !== 'leader') continue
      counts.leaders++
      if (this.#isUnderReplicated(replica, votersWanted)) counts.underReplicated++
      if (tryVitalZone(zones, replica.descriptor.replicas) !== undefined) counts.zoneLossUnsafe++
      counts.lagEntriesMax = Math.max(counts.lagEntriesMax, largestLag(replica))
    }
    return counts
  }

  #lacksLeader(replica: Replica): boolean {
    if (replica.isClosed || !replica.isMember || replica.core.role === 'leader') return false
    return !this.#deps.rpc.canReach(replica.nodeOf(replica.core.leader))
  }

  #isUnderReplicated({ descriptor }: Replica, votersWanted: number): boolean {
    const voters = descriptor.replicas.filter(({ type }) => type !== 'learner')
    return voters.length < votersWanted || voters.some(({ nodeId }) => !this.#deps.rpc.canReach(nodeId))
  }
}

function largestLag({ core, descriptor, replicaId }: Replica): number {
  let lag = 0
  for (const peer of descriptor.replicas) {
    const progress = peer.replicaId === replicaId ? undefined : core.progressOf(peer.replicaId)
    // A new leader does not know a follower's position until the follower answers.
    if (progress === undefined || (progress.matchIndex === 0 && progress.state === 'probe')) continue
    lag = Math.max(lag, core.lastIndex - progress.matchIndex)
  }
  return lag
}
