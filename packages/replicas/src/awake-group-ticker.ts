import type { NodeId } from '@cordillera/base'
import { SYSTEM_RANGE_ID } from '@cordillera/ranges'
import { CAMPAIGNS_MAX } from './campaign-limiter.js'
import type { StoreContext } from './context.js'
import type { Replica } from './replica.js'

/**
 * Ticks the groups that are awake, and quiesces idle ones so that they cost nothing. A leader stays
 * quiescent while a quorum is connected, and a follower while its leader is (decision 0016).
 *
 * This is CockroachDB's quiescence, which TiKV calls hibernation. Here the pings on the link
 * between two nodes stand in for the heartbeats, and a read normally wakes no group.
 */
export class AwakeGroupTicker {
  readonly #shared: StoreContext
  readonly replicas = new Set<Replica>()
  /** Quiescent leaders with a peer that has returned and must catch up. */
  readonly waking = new Set<Replica>()
  #woken: Replica[] = []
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
    const mayCampaign = this.#shared.phase === 'running' && !this.#holdsElections(isBehind)
    for (const replica of this.replicas) {
      const { core } = replica
      if (replica.listedTicks > 0) replica.listedTicks--
      if (core.quiescent) {
        if (this.#mayQuiesce(replica)) {
          if (replica.listedTicks === 0) this.replicas.delete(replica)
          continue
        }
        core.wake()
      }
      if (replica.requestsSinceTick === 0) this.#tryQuiesce(replica)
      replica.requestsSinceTick = 0
      if (mayCampaign || core.role === 'leader') core.tick()
      replica.lag.ageCommits()
      if (core.hasReady()) replica.markDirty()
    }
    this.#wakeSome()
  }

  /** The node may have restarted, so each leader with a peer there must make itself known. */
  onLinkUp(replica: Replica, node: NodeId): void {
    const { core, descriptor } = replica
    if (!core.quiescent) return
    if (replica.leaderNode === node) replica.wake()
    if (core.role !== 'leader') return
    for (const { nodeId, replicaId } of descriptor.replicas) {
      if (nodeId !== node) continue
      if (core.tryQuiescePeer(replicaId)) replica.markDirty()
      else this.waking.add(replica)
    }
  }

  /** Follows the pace of the returning node. Ranges that stay awake must not block the others. */
  #wakeSome(): void {
    this.#woken = this.waking.size === 0 ? [] : this.#woken.filter(({ core }) => !core.quiescent)
    let room = Math.max(WAKES_PER_TICK_MIN, CAMPAIGNS_MAX - this.#woken.length)
    for (const replica of this.waking) {
      if (room-- === 0) return
      this.waking.delete(replica)
      this.#woken.push(replica)
      if (replica.core.role === 'leader') replica.wake()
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
    if (core.role !== 'leader' || !replica.isIdle || !this.#mayQuiesce(replica)) return
    if (core.canQuiesce((peer) => replica.isConnected(peer))) core.quiesce()
  }

  /** The system range, merges and unfinished transactions need a leader that is awake. */
  #mayQuiesce(replica: Replica): boolean {
    const { core, descriptor } = replica
    const { rangeId, merge } = descriptor
    if (this.#shared.phase !== 'running' || rangeId === SYSTEM_RANGE_ID || merge !== undefined) return false
    return core.role === 'leader' ? replica.state.metadata.transactions.isEmpty : replica.isConnected(core.leader)
  }
}

/** Even if the woken ranges all stay awake, 10,000 others get their turn in about half a minute. */
const WAKES_PER_TICK_MIN = 32
/** Overload delays an election by about two seconds at most. */
export const HELD_TICKS_MAX = 20
