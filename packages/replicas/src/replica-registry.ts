import type { NodeId, RangeId, ReplicaId } from '@cordillera/base'
import type { Message } from '@cordillera/raft-core'
import type { RefusedReply } from '@cordillera/rpc'
import type { GroupLog, ReplicaState } from '@cordillera/storage'
import type { MultiRaftOptions } from './multi-raft-options.js'
import { isSoleVoter } from './open-raft-group.js'
import type { Replica } from './replica.js'

export interface QuarantinedReplica {
  readonly state: ReplicaState
  /**
   * - `log-damaged`, `log-missing`: it may have lost its vote or acknowledged entries.
   * - `state-damaged`: some of its data is unreadable or missing.
   * - `diverged`: its data differs from the majority's.
   * - `failed`: a defect interrupted it. A restart tries it again.
   * - `given-up`: its range was recovered without it.
   */
  readonly reason: 'log-damaged' | 'log-missing' | 'state-damaged' | 'diverged' | 'failed' | 'given-up'
  /** Absent if the log is damaged. */
  readonly log?: GroupLog
  /** The error of a `failed` replica, in one line. Absent if it could not read its disk. */
  readonly exception?: string | undefined
}

/**
 * Entries are needed only just after a split or merge. Losing one costs a lookup or an election.
 */
const RECENT_MAX = 1_024

/** A map that evicts its oldest entry when it is full. */
class BoundedMap<K, V> extends Map<K, V> {
  override set(key: K, value: V): this {
    if (!this.delete(key) && this.size >= RECENT_MAX) this.delete(this.keys().next().value!)
    return super.set(key, value)
  }
}

/** The replicas that a store has, has recently lost to a merge, or expects from a split. */
export class ReplicaRegistry {
  readonly active = new Map<RangeId, Replica>()
  readonly quarantined = new Map<RangeId, QuarantinedReplica>()
  /** A hint for routers. Without it, they look the range up by key. */
  readonly mergedInto: Map<RangeId, RangeId> = new BoundedMap()
  /** Vote requests that arrived before their split. Answering them later saves an election. */
  readonly pendingVotes: Map<ReplicaId, { readonly from: NodeId; readonly message: Message }> = new BoundedMap()
  readonly #options: MultiRaftOptions

  constructor(options: MultiRaftOptions) {
    this.#options = options
  }

  /** True if the id was never used here and the range has no active replica here. */
  mayCreate(rangeId: RangeId, replicaId: ReplicaId): boolean {
    return !this.active.has(rangeId) && this.#options.stateStore.replicaRecords.mayCreate(replicaId)
  }

  /** The reply to a request for a range without an active replica here. */
  refusal(rangeId: RangeId): RefusedReply {
    const quarantined = this.quarantined.get(rangeId)
    if (quarantined?.reason === 'failed' && isSoleVoter(quarantined.state)) {
      const reason = quarantined.exception === undefined ? 'damaged' : 'failed'
      return { kind: 'refused', reason, leader: this.#options.nodeId, descriptors: [] }
    }
    for (let id = this.mergedInto.get(rangeId); id !== undefined; id = this.mergedInto.get(id)) {
      const merged = this.active.get(id)
      if (merged === undefined) continue
      return { kind: 'refused', reason: 'epoch-mismatch', leader: merged.leaderNode, descriptors: [merged.descriptor] }
    }
    return { kind: 'refused', reason: 'no-range', leader: 0, descriptors: [] }
  }
}
