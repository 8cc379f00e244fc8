import { SweepSchedule } from '@cordillera/base'
import type { Replicas } from '@cordillera/replicas'
import { type Calls, defineCall, schema } from '@cordillera/rpc'
import * as v from 'valibot'

/** Pairs of a range id and the log index that all its replicas have reached. */
const REPLICATED = defineCall({
  name: 'replicated',
  request: v.array(v.tuple([schema.id, schema.count])),
  reply: schema.nothing,
})

/** The shortest interval. It grows on a node with thousands of replicas. */
const INTERVAL_SEC = 5

/** Leaders tell their followers how far they may compact their logs. */
export class ReplicatedIndexGossip {
  readonly #calls: Calls
  readonly #replicas: Replicas
  readonly #sweeps = new SweepSchedule(INTERVAL_SEC)

  constructor(calls: Calls, replicas: Replicas) {
    this.#calls = calls
    this.#replicas = replicas
    calls.handle(REPLICATED, (indexes) => replicas.retention.onReplicated(indexes))
  }

  onSecond(): void {
    const { retention, size } = this.#replicas
    if (!this.#sweeps.isDue(size)) return
    for (const [node, indexes] of retention.replicatedIndexes()) {
      if (node === this.#calls.self || !this.#calls.canReach(node)) continue
      this.#calls.ask(node, REPLICATED, indexes).then(
        () => retention.onAcknowledged(node, indexes),
        () => {}, // The next round sends them again.
      )
    }
  }
}
