import { SweepSchedule } from '@cordillera/base'
import type { MultiRaftHost } from '@cordillera/replicas'
import { defineRpc, type RpcEndpoint, schema } from '@cordillera/rpc'
import * as v from 'valibot'

/** Pairs of a range id and the log index that all its replicas have reached. */
const REPLICATED = defineRpc({
  name: 'replicated',
  request: v.array(v.tuple([schema.id, schema.count])),
  reply: schema.nothing,
})

/** The shortest interval. It grows on a node with thousands of replicas. */
const INTERVAL_SEC = 5

/** Leaders tell their followers how far they may compact their logs. */
export class ReplicatedIndexGossip {
  readonly #rpc: RpcEndpoint
  readonly #replicas: MultiRaftHost
  readonly #sweeps = new SweepSchedule(INTERVAL_SEC)

  constructor(rpc: RpcEndpoint, replicas: MultiRaftHost) {
    this.#rpc = rpc
    this.#replicas = replicas
    rpc.handle(REPLICATED, (indexes) => replicas.retention.onReplicated(indexes))
  }

  onSecond(): void {
    const { retention, size } = this.#replicas
    if (!this.#sweeps.isDue(size)) return
    for (const [node, indexes] of retention.replicatedIndexes()) {
      if (node === this.#rpc.self || !this.#rpc.canReach(node)) continue
      this.#rpc.call(node, REPLICATED, indexes).then(
        () => retention.onAcknowledged(node, indexes),
        () => {}, // The next round sends them again.
      )
    }
  }
}
