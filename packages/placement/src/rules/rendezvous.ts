import type { NodeId, RangeId } from '@cordillera/base'
import murmurhash from 'murmurhash'

/** The weight for rendezvous hashing (Thaler and Ravishankar, 1998). Must never change. */
export function rendezvousScore(rangeId: RangeId, nodeId: NodeId): number {
  return murmurhash.v3(`${rangeId}/${nodeId}`, 0)
}
