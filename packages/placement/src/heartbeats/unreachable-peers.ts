import type { NodeId } from '@cordillera/base'
import { type Infer, schema } from '@cordillera/rpc'
import * as v from 'valibot'

/**
 * The peers that one node cannot hear, neither directly nor through another node. A time is not
 * exact if the node has not heard that peer since its own start.
 */
export const unreachablePeersSchema = v.array(
  v.object({ nodeId: schema.nodeId, forMs: schema.amount, isExact: v.boolean() }),
)
export type UnreachablePeers = Infer<typeof unreachablePeersSchema>

/**
 * The time since any of the reporting nodes last heard the node: 0 if one still does, and a lower
 * bound if all have restarted since. The placement driver and all reports on nodes use this figure.
 */
export function downForMs(nodeId: NodeId, reports: readonly UnreachablePeers[]): number {
  const all = reports.flatMap((unreachablePeers) => unreachablePeers.find((one) => one.nodeId === nodeId) ?? [])
  if (all.length < reports.length) return 0
  const exact = all.filter(({ isExact }) => isExact).map(({ forMs }) => forMs)
  return exact.length > 0 ? Math.min(...exact) : Math.max(0, ...all.map(({ forMs }) => forMs))
}
