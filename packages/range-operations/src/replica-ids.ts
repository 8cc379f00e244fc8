import { SYSTEM_RANGE_ID } from '@cordillera/ranges'
import type { IdAllocator } from '@cordillera/router'
import { type Calls, defineCall, schema } from '@cordillera/rpc'
import type { RangeFinder } from './range-finder.js'

export type ReplicaIds = Pick<IdAllocator, 'allocate'>

const REPLICA_IDS = defineCall({ name: 'replica-ids', request: schema.id, reply: schema.id })

/**
 * All nodes need replica ids, and their writes of the counter would conflict. So they prefer the
 * allocator on the leader of the system range. Any other is just as correct.
 */
export function shareReplicaIds(own: ReplicaIds, calls: Calls, finder: Pick<RangeFinder, 'nodesOf'>): ReplicaIds {
  calls.handle(REPLICA_IDS, (count) => own.allocate(count))
  return {
    async allocate(count = 1) {
      const [leader = calls.self] = finder.nodesOf(SYSTEM_RANGE_ID)
      const first = leader === calls.self ? undefined : await calls.tryAsk(leader, REPLICA_IDS, count)
      return first ?? own.allocate(count)
    },
  }
}
