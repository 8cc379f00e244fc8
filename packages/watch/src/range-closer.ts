import type { NodeId, RangeId, ReplicaId, Term, Version } from '@cordillera/base'
import { isFrozen } from '@cordillera/ranges'
import type { Replica } from '@cordillera/replicas'
import { CallQueue } from './call-queue.js'
import { type CallerTerm, TERMS } from './watch-calls.js'
import type { WatchContext } from './watch-context.js'

const QUEUE_LIMITS = { callsMax: 2, requestsPerCallMax: 16_384 }

/**
 * *Closes* ranges: makes sure that a range has applied every write up to a timestamp, and accepts
 * no further one. These are rules 3 to 5 of `timestamp-order.ts`, as for a read.
 *
 * A read round would wake a quiescent group. So an idle leader asks its peers' nodes for their
 * terms instead, in one call for thousands of ranges. The caller sends its own terms along, and
 * with three replicas that already makes a quorum.
 */
export class RangeCloser {
  readonly #context: WatchContext
  /** It only rises within an epoch. It is void in the next, because a merge adds open keys. */
  readonly #closed = new WeakMap<Replica, { readonly epoch: number; readonly at: Version }>()
  readonly #queues = new Map<NodeId, CallQueue<RangeId, readonly [ReplicaId, Term]>>()

  constructor(context: WatchContext) {
    this.#context = context
    context.calls.handle(TERMS, (rangeIds) =>
      rangeIds.map((rangeId) => {
        const replica = context.replicas.replica(rangeId)
        return [replica?.replicaId ?? 0, replica?.term ?? 0] as const
      }),
    )
  }

  /** Only intents can still bring the replica changes at or below this version. */
  closedAt(replica: Replica): Version {
    const closed = this.#closed.get(replica)
    const applied = replica.state.metadata.recording?.applied ?? 0
    return closed?.epoch === replica.descriptor.epoch.version ? Math.max(closed.at, applied) : applied
  }

  /**
   * `at` must have been issued. Has no effect unless the replica is the range's true leader.
   * Returns undefined if there is nothing to wait for.
   */
  tryClose(replica: Replica, at: Version, caller: CallerTerm | undefined): Promise<void> | undefined {
    const { descriptor, core, state } = replica
    // The left neighbour of a frozen range may already write to its span.
    if (at <= this.closedAt(replica) || !replica.isUsable || isFrozen(descriptor)) return undefined
    replica.order.raiseFloor(at)
    const finish = (isConfirmed: boolean): undefined => {
      if (isConfirmed && at > this.closedAt(replica)) this.#closed.set(replica, { epoch: descriptor.epoch.version, at })
    }
    if (state.appliedIndex < core.lastIndex) return confirmByRound(replica).then(finish)
    if (caller !== undefined && core.isConfirmedBy(caller[1], caller[2])) return finish(true)
    return this.#confirmByTerms(replica).then(finish)
  }

  #confirmByTerms({ core, descriptor, term }: Replica): Promise<boolean> {
    const peers = descriptor.replicas.filter(({ nodeId }) => nodeId !== this.#context.calls.self)
    const agreeing: ReplicaId[] = []
    let unanswered = peers.length
    return new Promise((resolve, reject) => {
      const decide = (): void => {
        const isConfirmed = core.isConfirmedByAll(agreeing, term)
        if (isConfirmed || unanswered === 0) resolve(isConfirmed)
      }
      const onReply = (reply: readonly [ReplicaId, Term] | undefined): void => {
        if (reply?.[1] === term) agreeing.push(reply[0])
        unanswered--
        decide()
      }
      for (const { nodeId } of peers) this.#queueOf(nodeId).ask(descriptor.rangeId).then(onReply, reject)
      decide()
    })
  }

  #queueOf(node: NodeId) {
    const { clock, calls } = this.#context
    if (!this.#queues.has(node)) {
      this.#queues.set(node, new CallQueue(clock, QUEUE_LIMITS, (rangeIds) => calls.tryAsk(node, TERMS, rangeIds)))
    }
    return this.#queues.get(node)!
  }
}

function confirmByRound(replica: Replica): Promise<boolean> {
  return new Promise((resolve) => replica.confirm('proposed', ({ kind }) => resolve(kind === 'indexed')))
}
