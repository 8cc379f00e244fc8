import type { Replicas } from '@cordillera/replicas'
import { type Calls, defineCall, schema } from '@cordillera/rpc'
import * as v from 'valibot'
import type { Absences } from './rules/stop-obstacle.js'
import type { ClusterMembers } from './tables/node-registry.js'

export interface RollCallDeps {
  readonly calls: Calls
  readonly members: ClusterMembers
  readonly replicas: Pick<Replicas, 'registry'>
}

const ROLL_CALL = defineCall({
  name: 'roll-call',
  request: v.null(),
  reply: v.object({ isStopping: v.boolean(), quarantined: v.array(schema.id) }),
  timeoutMs: 1_000,
})

/** Asks every node whether it can be counted on right now. Heartbeats are too old for that. */
export class RollCall {
  /** This node is about to stop, though it may still serve requests. */
  isStopping = false
  readonly #deps: RollCallDeps

  constructor(deps: RollCallDeps) {
    this.#deps = deps
    deps.calls.handle(ROLL_CALL, () => ({
      isStopping: this.isStopping,
      quarantined: Array.from(deps.replicas.registry.quarantined.values(), ({ state }) => state.replicaId),
    }))
  }

  async absences(): Promise<Absences> {
    const { calls, members } = this.#deps
    const nodeIds = members.nodeIds()
    const replies = await Promise.all(nodeIds.map((nodeId) => calls.tryAsk(nodeId, ROLL_CALL, null)))
    return {
      silent: nodeIds.filter((_, i) => replies[i] === undefined),
      stopping: nodeIds.filter((_, i) => replies[i]?.isStopping),
      quarantined: replies.flatMap((reply) => reply?.quarantined ?? []),
    }
  }
}
