import type { NodeId } from '@cordillera/base'
import { type Infer, schema } from '@cordillera/rpc'
import * as v from 'valibot'

/**
 * The peers that one node cannot hear, neither directly nor through another node. A time is not
 * exact if the node has not heard that peer since its own start.
 */
export const silencesSchema = v.array(v.object({ nodeId: schema.nodeId, forMs: schema.amount, isExact: v.boolean() }))
export type Silences = Infer<typeof silencesSchema>

/**
 * The time since any of the witnesses last heard the node: 0 if one still does, and a lower bound
 * if all have restarted since. The placement driver and all reports on nodes use this figure.
 */
export function downForMs(nodeId: NodeId, witnesses: readonly Silences[]): number {
  const all = witnesses.flatMap((silences) => silences.find((one) => one.nodeId === nodeId) ?? [])
  if (all.length < witnesses.length) return 0
  const exact = all.filter(({ isExact }) => isExact).map(({ forMs }) => forMs)
  return exact.length > 0 ? Math.min(...exact) : Math.max(0, ...all.map(({ forMs }) => forMs))
}
