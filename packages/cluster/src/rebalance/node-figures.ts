import type { RebalanceNode } from '@cordillera/api'
import { type ClusterPicture, copiedBytes, type NodePicture } from '../rules/cluster-picture.js'
import type { ProjectedNode, Projection } from '../rules/projection.js'

/**
 * The figures of each node now, and when the rules rest in `end`. Both projections list the nodes
 * of `present` in its order, and then those that a plan adds.
 */
export function nodeFigures(present: ClusterPicture, now: Projection, end: Projection): RebalanceNode[] {
  return now.picture.nodes.flatMap((node, at) => {
    const state = at < present.nodes.length ? stateOf(node) : 'new'
    if (state === 'decommissioned') return []
    return { nodeId: node.nodeId, state, now: shareOf(now.nodes[at]!), target: shareOf(end.nodes[at]!) }
  })
}

function stateOf({ membership, contact }: NodePicture): RebalanceNode['state'] | 'decommissioned' {
  if (membership !== 'member') return membership
  return contact.kind === 'up' ? 'live' : 'down'
}

function shareOf({ replicas, leaders, load, held }: ProjectedNode): RebalanceNode['now'] {
  const bytes = held.reduce((sum, { picture }) => sum + copiedBytes(picture), 0)
  return { replicas, leaders, bytes, load: Math.round(load) }
}
