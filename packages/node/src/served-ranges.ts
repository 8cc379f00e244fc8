import { type NodeId, type RangeId, SweepPace } from '@cordillera/base'
import type { RangeFinder } from '@cordillera/range-operations'
import type { Descriptor } from '@cordillera/ranges'
import type { Replica, Replicas } from '@cordillera/replicas'
import type { Router } from '@cordillera/router'
import type { PeerLinks } from '@cordillera/rpc'
import { type Calls, defineCall, schema } from '@cordillera/rpc'
import * as v from 'valibot'

/**
 * Whether this node can have a range served: whether its leader is here, or can be reached from here.
 *
 * Of a range that has a replica here, the replica knows its leader. Of another one, whoever answered for it last is believed while
 * he can be reached. Once he cannot, or where nobody was asked yet, a member that can be reached is asked whom it follows: that a
 * member can be reached says nothing by itself, it may be cut off from the leader, or the leader from this node. So a node is
 * unready while a leader is away, and ready soon after there is another one, whether or not clients come and find out.
 */
export interface ServedRangesDeps {
  readonly nodeId: NodeId
  readonly replicas: Pick<Replicas, 'replica'>
  readonly router: Pick<Router, 'descriptors' | 'leaderOf'>
  readonly calls: Calls
  readonly links: Pick<PeerLinks, 'isUp'>
  readonly finder: Pick<RangeFinder, 'onLost'>
}

/** The leader of each range: 0 if it is unknown, or null if the node has no active replica. */
const LEADERS = defineCall({ name: 'leaders', request: v.array(schema.id), reply: v.array(v.nullable(schema.count)) })

export class ServedRanges {
  readonly #deps: ServedRangesDeps
  /** Who leads what is not here, as members said when they were asked last; 0: nobody, as far as they know. */
  readonly #reportedLeaders = new Map<RangeId, NodeId>()
  #rounds = 0
  readonly #sweeps = new SweepPace()
  /** Ranges known when they were looked at last. */
  #count = 0
  #isAsking = false

  constructor(deps: ServedRangesDeps) {
    this.#deps = deps
    deps.calls.handle(LEADERS, (rangeIds) => this.#leadersOf(rangeIds))
  }

  /** Of every range that is known here. */
  get areAll(): boolean {
    for (const descriptor of this.#deps.router.descriptors()) if (!this.#isServed(descriptor)) return false
    return true
  }

  /** To be called about once a second: asks about what is not here and has no leader that can be reached. */
  onSecond(): void {
    if (this.#isAsking || !this.#sweeps.isDue(this.#count)) return
    const unserved = this.#unservedElsewhere()
    this.#count = unserved.known.size
    for (const rangeId of this.#reportedLeaders.keys())
      if (!unserved.known.has(rangeId)) this.#reportedLeaders.delete(rangeId)
    if (unserved.askable.size === 0) return
    this.#isAsking = true
    const asked = Array.from(unserved.askable, ([node, rangeIds]) => this.#ask(node, rangeIds))
    void Promise.all(asked).finally(() => {
      this.#isAsking = false
    })
  }

  #leadersOf(rangeIds: readonly RangeId[]): (NodeId | null)[] {
    return rangeIds.map((rangeId) => {
      const replica = this.#deps.replicas.replica(rangeId)
      return replica?.isMember ? this.#leaderAt(replica) : null
    })
  }

  #isServed(descriptor: Descriptor): boolean {
    const { nodeId: self, replicas, links } = this.#deps
    const replica = this.#isHere(descriptor) ? replicas.replica(descriptor.rangeId) : undefined
    if (replica === undefined) return this.#isReached(descriptor.rangeId)
    const leader = this.#leaderAt(replica)
    return leader === self || (leader !== 0 && links.isUp(leader))
  }

  /** What was left here of a replica that is in the range no more knows nothing of its leader. */
  #isHere({ rangeId, replicas }: Descriptor): boolean {
    const { nodeId: self } = this.#deps
    return this.#deps.replicas.replica(rangeId) !== undefined && replicas.some(({ nodeId }) => nodeId === self)
  }

  #leaderAt(replica: Replica): NodeId {
    return replica.core.role === 'leader' ? this.#deps.nodeId : replica.nodeOf(replica.core.leader)
  }

  #isReached(rangeId: RangeId): boolean {
    const { router, links } = this.#deps
    return [router.leaderOf(rangeId), this.#reportedLeaders.get(rangeId) ?? 0].some(
      (node) => node !== 0 && links.isUp(node),
    )
  }

  #unservedElsewhere(): { readonly known: ReadonlySet<RangeId>; readonly askable: ReadonlyMap<NodeId, RangeId[]> } {
    const { router, links, finder } = this.#deps
    const known = new Set<RangeId>()
    const askable = new Map<NodeId, RangeId[]>()
    const round = this.#rounds++
    for (const descriptor of [...router.descriptors()]) {
      const { rangeId, replicas } = descriptor
      known.add(rangeId)
      if (this.#isHere(descriptor) || this.#isReached(rangeId)) continue
      const up = replicas.filter(({ nodeId }) => links.isUp(nodeId))
      const one = up[round % Math.max(1, up.length)]
      if (one === undefined) {
        finder.onLost(rangeId)
        continue
      }
      const asked = askable.get(one.nodeId) ?? []
      askable.set(one.nodeId, asked)
      asked.push(rangeId)
    }
    return { known, askable }
  }

  /** Never rejects. */
  async #ask(node: NodeId, rangeIds: readonly RangeId[]): Promise<void> {
    const { calls, finder } = this.#deps
    const leaders = await calls.tryAsk(node, LEADERS, rangeIds)
    if (leaders === undefined) return
    for (const [i, rangeId] of rangeIds.entries()) {
      const leader = leaders[i]
      if (typeof leader === 'number') this.#reportedLeaders.set(rangeId, leader)
      else finder.onLost(rangeId)
    }
  }
}
