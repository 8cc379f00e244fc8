import type { NodeId, ReplicaId, Version } from '@cordillera/base'
import type { RaftGroup } from '@cordillera/raft-core'
import type { TimestampPiggyback, WriteRequest } from '@cordillera/rpc'
import type { TimestampIssuer } from '@cordillera/timestamps'

interface SystemReplica {
  readonly replicaId: ReplicaId
  readonly core: RaftGroup
  replicaOn(node: NodeId): ReplicaId
}

/**
 * Saves a forwarded write its round trip to the oracle, if the oracle runs on the gateway or on the
 * range's leader.
 *
 * A write's timestamp must be issued after the write reached the cluster, by an oracle that had no
 * successor at that moment. This is certain if the oracle's replica and another voter of the system
 * range form a quorum, and both were in the oracle's term then or later: a successor needs the vote
 * of one of them, in a later term.
 *
 * - Oracle on the leader: the write carries the term of the gateway's replica. If it is the
 *   oracle's term, the oracle issues timestamps when the write arrives.
 * - Oracle on the gateway: the write carries timestamps. They are valid if the receiver's replica
 *   is in the oracle's term when the write arrives.
 *
 * Either proof dates from when the write left the gateway. The range's leader, or a newer oracle,
 * may have been elected since. So these timestamps do not count as requested in the leader's term;
 * see `LeaderTimestampOrder.admitsOlder`.
 */
export class PiggybackedTimestamps {
  readonly #oracle: TimestampIssuer
  readonly #systemReplica: () => SystemReplica | undefined

  constructor(oracle: TimestampIssuer, systemReplica: () => SystemReplica | undefined) {
    this.#oracle = oracle
    this.#systemReplica = systemReplica
  }

  /** Returns the piggyback for a write of `count` commands that is being sent to `node`. */
  onLeaving(node: NodeId, count: number): TimestampPiggyback | undefined {
    const system = this.#systemReplica()
    if (system === undefined) return undefined
    const { replicaId, core } = system
    const { term } = core
    if (core.role !== 'leader') return { replicaId, term, first: 0 }
    const receiver = system.replicaOn(node)
    if (receiver === 0 || !core.isConfirmedBy(receiver, term)) return undefined
    const first = this.#oracle.issueForWrites(count)
    return first === 0 ? undefined : { replicaId: receiver, term, first }
  }

  /** Returns the first timestamp for an arriving write, or 0 if the oracle must be asked. */
  onArrived({ piggyback, count }: WriteRequest): Version {
    const system = piggyback && this.#systemReplica()
    if (system === undefined) return 0
    const { replicaId, term, first } = piggyback!
    if (first === 0) return system.core.isConfirmedBy(replicaId, term) ? this.#oracle.issueForWrites(count) : 0
    return system.replicaId === replicaId && system.core.term === term ? first : 0
  }
}
