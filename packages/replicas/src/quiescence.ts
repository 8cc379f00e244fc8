import type { NodeId } from '@cordillera/base'
import { SYSTEM_RANGE_ID } from '@cordillera/ranges'
import type { StoreContext } from './context.js'
import type { Replica } from './replica.js'

/**
 * Ticks the groups that are awake, and quiesces idle ones so that they cost nothing. A leader stays
 * quiescent while all its peers are connected, and a follower while its leader is.
 */
export class AwakeGroups {
  readonly #shared: StoreContext
  readonly replicas = new Set<Replica>()
  /** Rises with each held tick, and falls with each tick in which the store keeps up. */
  #heldTicks = 0

  constructor(shared: StoreContext) {
    this.#shared = shared
  }

  /**
   * An overloaded store cannot tell a dead leader from messages that it has not read yet, so it
   * holds its election timers. A draining store neither campaigns nor quiesces. Leaders are always
   * ticked.
   */
  tick(isBehind: boolean): void {
    const { phase, limits } = this.#shared
    const mayCampaign = phase === 'running' && !this.#holdsElections(isBehind)
    for (const replica of this.replicas) {
      const { core } = replica
      if (core.quiescent) {
        if (this.#mayQuiesce(replica)) {
          this.replicas.delete(replica)
          continue
        }
        core.wake()
      }
      if (mayCampaign || core.role === 'leader') core.tick()
      replica.ageCommits()
      replica.idleTicks = replica.requestsSinceTick === 0 && replica.isIdle ? replica.idleTicks + 1 : 0
      replica.requestsSinceTick = 0
      if (replica.idleTicks >= limits.idleTicksBeforeQuiesce) this.#tryQuiesce(replica)
      if (core.hasReady()) replica.markDirty()
    }
  }

  #holdsElections(isBehind: boolean): boolean {
    if (!isBehind) {
      // Decay slowly, or a mostly overloaded store would hold its timers most of the time.
      if (this.#heldTicks > 0) this.#heldTicks--
      return false
    }
    if (this.#heldTicks >= HELD_TICKS_MAX) return false
    this.#heldTicks++
    return true
  }

  #tryQuiesce(replica: Replica): void {
    const { core } = replica
    if (core.role !== 'leader' || !core.canQuiesce() || !this.#mayQuiesce(replica)) return
    core.quiesce()
    replica.markDirty()
  }

  /** The system range, merges and unfinished transactions need a leader that is awake. */
  #mayQuiesce(replica: Replica): boolean {
    const { core, descriptor } = replica
    const { nodeId: self, links, phase } = this.#shared
    const { rangeId, merge, replicas } = descriptor
    if (phase !== 'running' || rangeId === SYSTEM_RANGE_ID || merge !== undefined) return false
    if (core.role === 'leader') {
      const hasNoTransactions = replica.state.metadata.transactions.isEmpty
      return hasNoTransactions && replicas.every(({ nodeId }) => nodeId === self || links.isUp(nodeId))
    }
    const { leaderNode } = replica
    return leaderNode !== 0 && links.isUp(leaderNode)
  }
}

/** Overload delays an election by about two seconds at most. */
export const HELD_TICKS_MAX = 20

/**
 * Wakes the leaders with a peer on `node`, and the followers of a leader there. Other followers
 * must stay quiescent, or they would mistake their quiescent leader for a dead one.
 */
export function wakeForLink(replicas: Iterable<Replica>, node: NodeId): void {
  for (const replica of replicas) {
    const { core } = replica
    const isConcerned = core.role === 'leader' ? replica.replicaOn(node) !== 0 : replica.leaderNode === node
    if (!isConcerned || !core.quiescent) continue
    core.wake()
    replica.markDirty()
  }
}
