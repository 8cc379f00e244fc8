import type { NodeId } from '@cordillera/base'
import type { MultiRaftHost, StoreReport } from '@cordillera/replicas'
import { defineRpc, type RpcEndpoint, schema } from '@cordillera/rpc'
import * as v from 'valibot'

export interface StoreHealthGossipDeps {
  readonly rpc: RpcEndpoint
  nodes(): readonly NodeId[]
  readonly storeMonitor: Pick<MultiRaftHost['storeMonitor'], 'report' | 'onPeer' | 'forgetPeer'>
}

export const storeReportSchema = v.object({
  condition: v.picklist(['healthy', 'slow', 'stalled', 'dead']),
  space: v.picklist(['ample', 'short', 'out']),
})

const STORE_HEALTH = defineRpc({ name: 'store', request: storeReportSchema, reply: schema.nothing })

/**
 * Reports this store's disk health to its peers, so they can keep leaderships off a bad disk. Peers
 * assume a healthy store after each new connection. A lost report only costs time.
 */
export class StoreHealthGossip {
  readonly #deps: StoreHealthGossipDeps
  /** The last report that each peer has acknowledged. */
  readonly #known = new Map<NodeId, StoreReport>()
  readonly #asking = new Set<NodeId>()

  constructor(deps: StoreHealthGossipDeps) {
    this.#deps = deps
    deps.rpc.handle(STORE_HEALTH, (report, from) => deps.storeMonitor.onPeer(from, report))
  }

  /** Call this after every change, and periodically to retry lost reports. */
  broadcast(): void {
    for (const node of this.#deps.nodes()) this.#send(node)
  }

  onLinkUp(node: NodeId): void {
    this.#deps.storeMonitor.forgetPeer(node)
    this.#known.delete(node)
    this.#send(node)
  }

  #send(node: NodeId): void {
    const { rpc, storeMonitor } = this.#deps
    const { report } = storeMonitor
    const known = this.#known.get(node) ?? HEALTHY
    const hasChanged = known.condition !== report.condition || known.space !== report.space
    if (!hasChanged || node === rpc.self || this.#asking.has(node) || !rpc.canReach(node)) return
    this.#asking.add(node)
    rpc.call(node, STORE_HEALTH, report).then(
      () => {
        this.#asking.delete(node)
        this.#known.set(node, report)
      },
      () => this.#asking.delete(node),
    )
  }
}

const HEALTHY: StoreReport = { condition: 'healthy', space: 'ample' }
