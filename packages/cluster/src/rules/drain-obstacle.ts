import type { NodeId } from '@cordillera/base'
import type { ClusterPicture } from './cluster-picture.js'
import { listRanges } from './describe.js'
import { Projection } from './projection.js'

/** Explains why the node could not hand over all leaderships. Returns undefined if it could. */
export function drainObstacle(picture: ClusterPicture, nodeId: NodeId): string | undefined {
  const cluster = new Projection(picture)
  const node = cluster.node(nodeId)
  if (node === undefined) return undefined
  const stuck = node.held.filter(
    ({ voters }) => voters.includes(node) && !voters.some((voter) => voter !== node && voter.receives),
  )
  if (stuck.length === 0) return undefined
  return `no other node could lead ${listRanges(stuck)}: undrain one that has a replica, bring one back, or add a replica first`
}
