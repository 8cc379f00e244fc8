import { assert, type NodeId, type RangeId } from '@cordillera/base'
import { rendezvousScore } from './rendezvous.js'

export interface PlacementRequest {
  readonly rangeIds: Iterable<RangeId>
  readonly nodes: Iterable<NodeId>
  /** Per range; at most the number of nodes. */
  readonly replicas: number
}

/**
 * Picks the nodes for each range of a new cluster, preferred leader first, by rendezvous hashing
 * with bounded loads. Later positions are balanced too, so a dead node's leaderships spread evenly.
 * The order of the inputs does not matter. Without the bound, one of three nodes often leads half
 * of 16 ranges.
 */
export function initialPlacement(request: PlacementRequest): Map<RangeId, NodeId[]> {
  const rangeIds = [...new Set(request.rangeIds)].sort((a, b) => a - b)
  const nodes = [...new Set(request.nodes)].sort((a, b) => a - b)
  const { replicas } = request
  assert(Number.isInteger(replicas) && replicas >= 1 && replicas <= nodes.length, 'there is a node for each replica')
  const placement = new Map<RangeId, NodeId[]>(rangeIds.map((rangeId) => [rangeId, []]))
  placeNext(rangeIds, nodes, replicas, placement)
  return placement
}

/** Appends `places` of these nodes to the list of each range. */
function placeNext(
  rangeIds: readonly RangeId[],
  nodes: readonly NodeId[],
  places: number,
  placement: Map<RangeId, NodeId[]>,
): void {
  if (places === 0 || rangeIds.length === 0) return
  for (const [nodeId, taken] of assignEvenly(rangeIds, nodes)) {
    for (const rangeId of taken) placement.get(rangeId)!.push(nodeId)
    const others = nodes.filter((other) => other !== nodeId)
    placeNext(taken, others, places - 1, placement)
  }
}

/** Assigns each range to a node, best scores first, until each node has its even share. */
function assignEvenly(rangeIds: readonly RangeId[], nodes: readonly NodeId[]): Map<NodeId, RangeId[]> {
  const pairs = rangeIds.flatMap((rangeId) =>
    nodes.map((nodeId) => ({ rangeId, nodeId, score: rendezvousScore(rangeId, nodeId) })),
  )
  pairs.sort((a, b) => b.score - a.score || a.rangeId - b.rangeId || a.nodeId - b.nodeId)
  const shareMin = Math.floor(rangeIds.length / nodes.length)
  let extras = rangeIds.length % nodes.length
  const assigned = new Map<NodeId, RangeId[]>(nodes.map((nodeId) => [nodeId, []]))
  const done = new Set<RangeId>()
  for (const { rangeId, nodeId } of pairs) {
    const taken = assigned.get(nodeId)!
    if (done.has(rangeId) || taken.length > shareMin || (taken.length === shareMin && extras === 0)) continue
    if (taken.length === shareMin) extras--
    taken.push(rangeId)
    done.add(rangeId)
  }
  return assigned
}

/** The largest odd number up to both the setting and the number of nodes; at least 1. */
export function effectiveReplicas(setting: number, registeredNodes: number): number {
  const most = Math.max(1, Math.min(Math.floor(setting), registeredNodes))
  return most % 2 === 1 ? most : most - 1
}

/** Five voters survive two lost nodes. More would slow down every timestamp. */
const SYSTEM_REPLICAS = 5

/**
 * The number of voters for the system range. Dead nodes do not count, because dead voters make a
 * quorum harder to reach, but they never reduce the number below three.
 */
export function systemReplicas(setting: number, nodes: { readonly staying: number; readonly living: number }): number {
  const wanted = Math.max(setting, SYSTEM_REPLICAS)
  return Math.max(effectiveReplicas(wanted, nodes.living), Math.min(3, effectiveReplicas(wanted, nodes.staying)))
}
