import type { NodeId } from '@cordillera/base'
import type { MultiRaftHost } from '@cordillera/replicas'
import { defineRpc, type RpcEndpoint, schema } from '@cordillera/rpc'
import * as v from 'valibot'

export interface IntentMemoryGossipDeps {
  readonly rpc: RpcEndpoint
  nodes(): readonly NodeId[]
  readonly replicas: Pick<MultiRaftHost, 'intents' | 'awake'>
}

const INTENT_BUDGET = defineRpc({
  name: 'intent-budget',
  request: v.object({ bytesMax: schema.amount, unsharedBytes: schema.amount }),
  reply: schema.nothing,
})

/** Usage is rounded to this fraction of the budget, so that small transactions cause no reports. */
const STEP_FRACTION = 1 / 32

/**
 * Tells each peer how much memory this node has for intents, and how much of it goes to ranges that
 * the peer has no replica of. The peer's leaders can then keep within this node's budget.
 */
export class IntentMemoryGossip {
  readonly #deps: IntentMemoryGossipDeps
  /** The usage in the last report to each peer. A failed report is removed, and so sent again. */
  readonly #sent = new Map<NodeId, number>()

  constructor(deps: IntentMemoryGossipDeps) {
    this.#deps = deps
    deps.rpc.handle(INTENT_BUDGET, (report, from) => void deps.replicas.intents.peers.set(from, report))
  }

  /** Call this often. Until a report arrives, the peer may admit too much. */
  broadcast(): void {
    const { rpc, replicas } = this.#deps
    const { bytesMax } = replicas.intents
    // A range with unfinished transactions does not quiesce.
    const holders = [...replicas.awake()].filter(({ state }) => !state.metadata.transactions.isEmpty)
    const stepBytes = Math.ceil(bytesMax * STEP_FRACTION)
    for (const node of this.#deps.nodes()) {
      if (node === rpc.self || !rpc.canReach(node)) continue
      let bytes = 0
      for (const { descriptor, state } of holders) {
        if (descriptor.replicas.some(({ nodeId }) => nodeId === node)) continue
        for (const held of state.metadata.transactions.memory.values()) bytes += held
      }
      const unsharedBytes = Math.round(bytes / stepBytes) * stepBytes
      if (this.#sent.get(node) === unsharedBytes) continue
      this.#sent.set(node, unsharedBytes)
      rpc.call(node, INTENT_BUDGET, { bytesMax, unsharedBytes }).catch(() => this.#sent.delete(node))
    }
  }

  /** Keeps the peer's budget. Its usage must not block writes while it cannot report a drop. */
  onLinkDown(node: NodeId): void {
    const { peers } = this.#deps.replicas.intents
    const known = peers.get(node)
    if (known !== undefined) peers.set(node, { bytesMax: known.bytesMax, unsharedBytes: 0 })
  }

  onLinkUp(node: NodeId): void {
    this.#sent.delete(node)
  }
}
