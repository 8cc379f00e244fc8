import type { NodeId, ReplicaId } from '@cordillera/base'
import type { Replicas } from '@cordillera/replicas'
import { type Calls, defineCall, type PeerLinks, schema } from '@cordillera/rpc'
import * as v from 'valibot'
import { LAG_ENTRIES_MAX } from './heartbeats/heartbeats.js'
import type { Absences } from './rules/stop-obstacle.js'
import type { ClusterMembers } from './tables/node-registry.js'

export interface RollCallDeps {
  readonly calls: Calls
  readonly members: ClusterMembers
  readonly replicas: Pick<Replicas, 'registry' | 'replicas'>
  readonly links: Pick<PeerLinks, 'isUp' | 'isRelayed'>
}

const ids = v.array(schema.id)
const ROLL_CALL = defineCall({
  name: 'roll-call',
  request: v.null(),
  reply: v.object({ isStopping: v.boolean(), quarantined: ids, lagging: ids, unlinked: ids }),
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
      lagging: this.#lagging(),
      unlinked: this.#unlinked(),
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
      lagging: replies.flatMap((reply) => reply?.lagging ?? []),
      brokenLinks: nodeIds.flatMap((from, i) => replies[i]?.unlinked.map((to) => ({ from, to })) ?? []),
    }
  }

  #unlinked(): NodeId[] {
    const { calls, links, members } = this.#deps
    return members.nodeIds().filter((node) => node !== calls.self && (!links.isUp(node) || links.isRelayed(node)))
  }

  /** Adds up each node's backlog, because many short logs take as long to copy as one long log. */
  #lagging(): ReplicaId[] {
    const backlogs = new Map<NodeId, { entries: number; readonly replicas: ReplicaId[] }>()
    for (const { core, descriptor } of this.#deps.replicas.replicas()) {
      if (core.role !== 'leader') continue
      for (const { nodeId, replicaId, type } of descriptor.replicas) {
        if (type === 'learner' || nodeId === this.#deps.calls.self) continue
        const entries = core.commitIndex - (core.progressOf(replicaId)?.matchIndex ?? 0)
        if (entries <= 0) continue
        const backlog = backlogs.get(nodeId) ?? { entries: 0, replicas: [] }
        backlog.entries += entries
        backlog.replicas.push(replicaId)
        backlogs.set(nodeId, backlog)
      }
    }
    return [...backlogs.values()].flatMap(({ entries, replicas }) => (entries > LAG_ENTRIES_MAX ? replicas : []))
  }
}
