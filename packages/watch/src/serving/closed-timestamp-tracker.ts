import type { Version } from '@cordillera/base'
import { isFrozen } from '@cordillera/ranges'
import type { Replica } from '@cordillera/replicas'
import type { CallerTerm } from '../messages/watch-rpcs.js'

/**
 * Tracks and advances the closed timestamp of each range: the range has applied every write up to
 * it, and accepts no further one, although intents may still resolve below it. These are rules 3 to
 * 5 of `timestamp-order.ts`, as for a read.
 *
 * The caller sends its own terms along, and with three replicas that already makes a quorum.
 * Otherwise the leader starts a confirmation round. Neither wakes a quiescent group.
 *
 * CockroachDB advances its closed timestamps all the time, by default three seconds behind the
 * clock, and uses them for follower reads too. Ours serve only watches. They advance when a watch
 * asks, but then right up to the version that it needs.
 */
export class ClosedTimestampTracker {
  /** It only rises within an epoch. It is void in the next, because a merge adds open keys. */
  readonly #closed = new WeakMap<Replica, { readonly epoch: number; readonly at: Version }>()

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
    if (at <= this.closedAt(replica) || !replica.isReadyLeader || isFrozen(descriptor)) return undefined
    replica.order.raiseMaxReadTimestamp(at)
    const finish = (isConfirmed: boolean): undefined => {
      if (isConfirmed && at > this.closedAt(replica)) this.#closed.set(replica, { epoch: descriptor.epoch.version, at })
    }
    const isApplying = state.appliedIndex < core.lastIndex
    if (!isApplying && core.isConfirmedBy(caller?.[1] ?? 0, caller?.[2] ?? 0)) return finish(true)
    return new Promise((resolve) => replica.confirm('proposed', ({ kind }) => resolve(finish(kind === 'indexed'))))
  }
}
