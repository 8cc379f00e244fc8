import type { NodeId } from '@cordillera/base'
import { SYSTEM_RANGE_ID } from '@cordillera/ranges'
import type { Replica } from './replica.js'
import type { ReplicaLinks } from './replicas-options.js'

/**
 * The groups that are ticked. Those without work rest (quiescence), and cost nothing: a leader rests while it hears every replica's
 * node, a follower while it hears its leader's.
 */
export interface AwakeGroupsParts {
  readonly nodeId: NodeId
  readonly links: Pick<ReplicaLinks, 'isUp'>
  /** Ticks without a request after which a group may rest. */
  readonly idleTicksBeforeRest: number
  /** False: this store drains. Its leaders are ticked, nobody campaigns any more, and none begins to rest. */
  isRunning(): boolean
  /** This store has more to do than it gets done between two ticks. */
  isBehind(): boolean
  /** Something is left to do for the replica. */
  markDirty(replica: Replica): void
}

export class AwakeGroups {
  readonly #parts: AwakeGroupsParts
  readonly #awake = new Set<Replica>()
  /** Ticks in which election timeouts did not go on, less those since in which the store was not behind. */
  #heldTicks = 0

  constructor(parts: AwakeGroupsParts) {
    this.#parts = parts
  }

  /** Whatever has work to do is among them. */
  all(): Iterable<Replica> {
    return this.#awake
  }

  add(replica: Replica): void {
    this.#awake.add(replica)
  }

  delete(replica: Replica): void {
    this.#awake.delete(replica)
  }

  /**
   * Who is behind cannot tell a silent leader from one that it has not listened to: election timeouts stand still meanwhile, for
   * {@link HELD_TICKS_MAX} at most. Leaders are ticked all the same.
   */
  tick(): void {
    const { isRunning, idleTicksBeforeRest, markDirty } = this.#parts
    const mayCampaign = isRunning() && !this.#holdsElections()
    for (const replica of this.#awake) {
      const { core } = replica
      if (core.quiescent) {
        if (this.#mayRest(replica)) {
          this.#awake.delete(replica)
          continue
        }
        core.wake()
      }
      if (mayCampaign || core.role === 'leader') core.tick()
      replica.idleTicks = replica.requestsSinceTick === 0 && replica.isIdle ? replica.idleTicks + 1 : 0
      replica.requestsSinceTick = 0
      if (replica.idleTicks >= idleTicksBeforeRest) this.#tryRest(replica)
      if (core.hasReady()) markDirty(replica)
    }
  }

  #holdsElections(): boolean {
    if (!this.#parts.isBehind()) {
      // One for one: who is behind most of the time is not to hold them most of the time.
      if (this.#heldTicks > 0) this.#heldTicks--
      return false
    }
    if (this.#heldTicks >= HELD_TICKS_MAX) return false
    this.#heldTicks++
    return true
  }

  /**
   * The link to the node was lost or has come up: of these, wakes leaders that have a replica there, and followers of a leader there. Who
   * follows another one goes on to rest as that one does: awake, he would take its silence for its end.
   */
  wake(replicas: Iterable<Replica>, node: NodeId): void {
    for (const replica of replicas) {
      const { core } = replica
      const isConcerned = core.role === 'leader' ? replica.replicaOn(node) !== 0 : replica.nodeOf(core.leader) === node
      if (!isConcerned || !core.quiescent) continue
      core.wake()
      this.#parts.markDirty(replica)
    }
  }

  #tryRest(replica: Replica): void {
    const { core } = replica
    if (core.role !== 'leader' || !core.canQuiesce() || !this.#mayRest(replica)) return
    core.quiesce()
    this.#parts.markDirty(replica)
  }

  /**
   * The system range never does, nor does one that is being merged, or where a transaction has left something: others wait for
   * these, and whoever leads has to see to them.
   */
  #mayRest(replica: Replica): boolean {
    const { core, descriptor } = replica
    const { nodeId: self, links, isRunning } = this.#parts
    const { rangeId, merge, replicas } = descriptor
    if (!isRunning() || rangeId === SYSTEM_RANGE_ID || merge !== undefined) return false
    if (core.role === 'leader') {
      const isFree = replica.state.dedupTable.transactions.isEmpty
      return isFree && replicas.every(({ nodeId }) => nodeId === self || links.isUp(nodeId))
    }
    const leaderNode = replica.nodeOf(core.leader)
    return leaderNode !== 0 && links.isUp(leaderNode)
  }
}

/** Two seconds: a store that has too much to do most of the time elects that much later at first, and then no more. */
export const HELD_TICKS_MAX = 20
