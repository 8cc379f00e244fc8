import type { NodeId } from '@cordillera/base'
import type { Replicas, StoreReport } from '@cordillera/replicas'
import { type Calls, defineCall, schema } from '@cordillera/rpc'
import * as v from 'valibot'

/**
 * Tells the other nodes how this store's disk is, so that they give it no leadership and know where there is room: whenever
 * that changes, and again until each has heard it. A node that has just been met expects a store that is fit, and is told
 * when it is not. Who does not hear it loses time, nothing else.
 */
export interface StoreGossipDeps {
  readonly calls: Calls
  /** Every node that may be concerned. */
  nodes(): readonly NodeId[]
  readonly stores: Pick<Replicas['stores'], 'report' | 'onPeer'>
}

export const storeReportSchema = v.object({
  condition: v.picklist(['healthy', 'slow', 'stalled', 'dead']),
  space: v.picklist(['ample', 'short', 'out']),
})

const STORE_HEALTH = defineCall({ name: 'store', request: storeReportSchema, reply: schema.nothing })

export class StoreGossip {
  readonly #deps: StoreGossipDeps
  /** What each node has answered that it knows; a node that is missing expects a store that is fit. */
  readonly #known = new Map<NodeId, StoreReport>()
  readonly #asking = new Set<NodeId>()

  constructor(deps: StoreGossipDeps) {
    this.#deps = deps
    deps.calls.handle(STORE_HEALTH, (report, from) => deps.stores.onPeer(from, report))
  }

  /** Says what was not heard yet; to be called when the report has changed, and now and then. */
  broadcast(): void {
    for (const node of this.#deps.nodes()) this.#send(node)
  }

  onLinkUp(node: NodeId): void {
    this.#known.delete(node)
    this.#send(node)
  }

  #send(node: NodeId): void {
    const { calls, stores } = this.#deps
    const { report } = stores
    const known = this.#known.get(node) ?? HEALTHY
    const hasChanged = known.condition !== report.condition || known.space !== report.space
    if (!hasChanged || node === calls.self || this.#asking.has(node) || !calls.canReach(node)) return
    this.#asking.add(node)
    calls.ask(node, STORE_HEALTH, report).then(
      () => {
        this.#asking.delete(node)
        this.#known.set(node, report)
      },
      () => {
        this.#asking.delete(node)
      },
    )
  }
}

const HEALTHY: StoreReport = { condition: 'healthy', space: 'ample' }
