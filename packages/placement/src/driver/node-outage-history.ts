import type { NodeId } from '@cordillera/base'
import { isTrusted, type NodeLiveness, nextLiveness } from '../rules/node-liveness.js'

/**
 * Every node follows the outages of its peers, in case it becomes the driver. A preferred node in a
 * crash loop takes the driver down with it each time, so no driver would see it fail twice.
 */
export class NodeOutageHistory {
  readonly #seen = new Map<NodeId, NodeLiveness>()

  /** Call about once a second. */
  observe(nodeIds: readonly NodeId[], canReach: (nodeId: NodeId) => boolean, nowMs: number): void {
    // A node that is cut off would blame all others.
    if (nodeIds.filter(canReach).length <= 1) return
    for (const nodeId of nodeIds) {
      const kind = canReach(nodeId) ? 'up' : 'down'
      this.#seen.set(nodeId, nextLiveness(this.#seen.get(nodeId) ?? { kind, sinceMs: nowMs }, kind, nowMs))
    }
  }

  /** The liveness with which a new driver begins, if the node is down or on probation. */
  inherited(nodeId: NodeId, nowMs: number): NodeLiveness | undefined {
    const seen = this.#seen.get(nodeId)
    if (seen?.hasFailed !== true || isTrusted(seen, nowMs, 0)) return undefined
    // For how long a node has been down is judged by all nodes together.
    return seen.kind === 'down' ? { ...seen, sinceMs: nowMs } : seen
  }
}
