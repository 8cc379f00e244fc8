import { SYSTEM_RANGE_ID } from '@cordillera/ranges'
import type { IdAllocator } from '@cordillera/router'
import { defineRpc, type RpcEndpoint, schema } from '@cordillera/rpc'
import type { RangeFinder } from './range-finder.js'

export type ReplicaIds = Pick<IdAllocator, 'allocate'>

const REPLICA_IDS = defineRpc({ name: 'replica-ids', request: schema.id, reply: schema.id })

/**
 * All nodes need replica ids, and their writes of the counter would conflict. So they prefer the
 * allocator on the leader of the system range. Any other is just as correct.
 */
export function shareReplicaIds(own: ReplicaIds, rpc: RpcEndpoint, finder: Pick<RangeFinder, 'nodesOf'>): ReplicaIds {
  rpc.handle(REPLICA_IDS, (count) => own.allocate(count))
  return {
    async allocate(count = 1) {
      const [leader = rpc.self] = finder.nodesOf(SYSTEM_RANGE_ID)
      const first = leader === rpc.self ? undefined : await rpc.tryCall(leader, REPLICA_IDS, count)
      return first ?? own.allocate(count)
    },
  }
}
