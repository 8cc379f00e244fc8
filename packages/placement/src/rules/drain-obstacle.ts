import type { NodeId } from '@cordillera/base'
import type { ClusterState } from './cluster-state.js'
import { listRanges } from './describe.js'
import { isNamedBy } from './machines.js'
import { ProjectedCluster, type ProjectedNode } from './projected-cluster.js'

/** Explains why the node could not hand over all leaderships. Returns undefined if it could. */
export function drainObstacle(state: ClusterState, nodeId: NodeId): string | undefined {
  const isDrained = (node: ProjectedNode): boolean => isNamedBy(node, nodeId)
  const stuck = new ProjectedCluster(state).ranges.filter(
    ({ voters }) => voters.some(isDrained) && !voters.some((voter) => !isDrained(voter) && voter.receives),
  )
  if (stuck.length === 0) return undefined
  return `no other node could lead ${listRanges(stuck)}: undrain one that has a replica, bring one back, or add a replica first`
}
