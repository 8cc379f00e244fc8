import type { NodeId } from '@cordillera/base'
import type { Descriptor } from '@cordillera/ranges'
import { isAlone } from './open-raft-group.js'
import type { Replica } from './replica.js'
import type { ReplicasOptions } from './replicas-options.js'
import type { StoreWatch } from './store/store-watch.js'

/**
 * Elections that this store begins because a cluster starts, a few hundred at a time: thousands at once answer each other so late
 * that they begin anew, and leaders that hear nobody in time step down again.
 *
 * A place is free again when the new leader can serve, when another one is followed, or after an election timeout: who does not
 * win goes on by its own election timeout, and holds up nobody.
 */
export class Campaigns {
  readonly #electionTimeoutTicks: number
  readonly #begin: (replica: Replica) => void
  readonly #waiting = new Set<Replica>()
  /** With the ticks that each has left. */
  readonly #underWay = new Map<Replica, number>()

  constructor(electionTimeoutTicks: number, begin: (replica: Replica) => void) {
    this.#electionTimeoutTicks = electionTimeoutTicks
    this.#begin = begin
  }

  /**
   * The store has opened. Where nobody else votes there is nobody to wait for. Elsewhere the one that should lead may be about
   * to campaign, as for thousands of other ranges: by its own timeout another one comes two election timeouts later than usual.
   */
  onOpened(replicas: Iterable<Replica>): void {
    for (const replica of replicas) {
      if (isAlone(replica.state)) this.#begin(replica)
      else replica.core.postponeElection(2 * this.#electionTimeoutTicks)
    }
  }

  /** Some wait for their turn. */
  get isBusy(): boolean {
    return this.#waiting.size > 0
  }

  /** Begins an election, at once or soon, unless a leader is known by then. */
  add(replica: Replica): void {
    this.#waiting.add(replica)
    this.#fill()
  }

  tick(): void {
    for (const [replica, ticks] of this.#underWay) {
      if (ticks === 0 || hasEnded(replica)) this.#underWay.delete(replica)
      else this.#underWay.set(replica, ticks - 1)
    }
    this.#fill()
  }

  #fill(): void {
    for (const replica of this.#waiting) {
      if (this.#underWay.size >= CAMPAIGNS_MAX) return
      this.#waiting.delete(replica)
      if (replica.isClosed || replica.core.role !== 'follower' || replica.core.leader !== 0) continue
      this.#underWay.set(replica, this.#electionTimeoutTicks)
      this.#begin(replica)
    }
  }
}

/** How many voters of a range without a leader campaign before the one on `nodeId`: those before it in the descriptor that are up and fit. */
export function turnToCampaign(
  { replicas }: Descriptor,
  { nodeId: self, links }: Pick<ReplicasOptions, 'nodeId' | 'links'>,
  stores: Pick<StoreWatch, 'isFit'>,
): number {
  const at = replicas.findIndex(({ nodeId }) => nodeId === self)
  const mayCome = (nodeId: NodeId): boolean => links.isUp(nodeId) && stores.isFit(nodeId)
  return replicas.filter(({ nodeId, type }, i) => i < at && type === 'voter' && mayCome(nodeId)).length
}

function hasEnded({ isClosed, isUsable, core }: Replica): boolean {
  return isClosed || isUsable || core.role === 'follower'
}

/** Of one store: three of them elect the leaders of 10,000 ranges in two seconds on two cores. */
export const CAMPAIGNS_MAX = 256
