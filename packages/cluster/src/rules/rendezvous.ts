import type { NodeId, RangeId } from '@cordillera/base'
import murmurhash from 'murmurhash'

/** The weight for rendezvous hashing (Thaler and Ravishankar, 1998). Must never change. */
export function rendezvousScore(rangeId: RangeId, nodeId: NodeId): number {
  return murmurhash.v3(`${rangeId}/${nodeId}`, 0)
}

/** Sorts nodes by descending score. Adding or removing a node does not reorder the others. */
export function rendezvousRank(rangeId: RangeId, nodes: Iterable<NodeId>): NodeId[] {
  return [...nodes]
    .map((nodeId) => ({ nodeId, score: rendezvousScore(rangeId, nodeId) }))
    .sort((a, b) => b.score - a.score || a.nodeId - b.nodeId)
    .map(({ nodeId }) => nodeId)
}
