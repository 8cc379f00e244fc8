import type { NodeId, Version } from '@cordillera/base'
import { SYSTEM_RANGE_ID } from '@cordillera/ranges'
import type { WriteRequest, WriteStamp } from '@cordillera/rpc'
import type { Replica } from './replica.js'

/**
 * Timestamps for writes that go from one node to another, without a question to the oracle: where it is beside the gateway or beside
 * the range's leader, the write itself is question, answer and confirmation.
 *
 * A timestamp must be given out after the write came to the cluster, by an oracle that nobody had been elected after by then. That is
 * certain when two voters of the system range that are a quorum, the oracle's and another, were both in the oracle's term at that moment
 * or later: a later leader needs the vote of one of them, in a later term.
 *
 * - The oracle is beside the leader: the gateway's replica was in its term as the write left; the timestamp is given out as it arrives.
 * - The oracle is beside the gateway: the timestamp is given out as the write leaves, and counts if the leader's replica is in that
 *   term as it arrives.
 *
 * In both cases all that is known dates from when the write left: before the range's leader was elected, perhaps, and before a later
 * oracle was, which others have heard of by then. So neither counts as asked for in the leader's term: see `TimestampOrder.admitsOlder`.
 */
export interface WriteStampsParts {
  readonly replica: (rangeId: typeof SYSTEM_RANGE_ID) => Replica | undefined
  /** As `SystemSeat.issueForWrites`. */
  readonly issue: (count: number) => Version
}

export class WriteStamps {
  readonly #parts: WriteStampsParts

  constructor(parts: WriteStampsParts) {
    this.#parts = parts
  }

  /** For a write of `count` commands that leaves for `node` now. */
  onLeaving(node: NodeId, count: number): WriteStamp | undefined {
    const system = this.#parts.replica(SYSTEM_RANGE_ID)
    if (system === undefined) return undefined
    const { replicaId, core } = system
    const { term } = core
    if (core.role !== 'leader') return { replicaId, term, first: 0 }
    const witness = system.replicaOn(node)
    if (witness === 0 || !core.isConfirmedBy(witness, term)) return undefined
    const first = this.#parts.issue(count)
    return first === 0 ? undefined : { replicaId: witness, term, first }
  }

  /** Of a write that arrives now: the first of its timestamps; 0 for none. */
  onArrived({ stamp, count }: WriteRequest): Version {
    const system = stamp && this.#parts.replica(SYSTEM_RANGE_ID)
    if (system === undefined) return 0
    const { replicaId, term, first } = stamp!
    if (first === 0) return system.core.isConfirmedBy(replicaId, term) ? this.#parts.issue(count) : 0
    return system.replicaId === replicaId && system.core.term === term ? first : 0
  }
}
