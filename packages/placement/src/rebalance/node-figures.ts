import type { RebalanceNode } from '@cordillera/api'
import type { NodeId } from '@cordillera/base'
import { type ClusterState, copiedBytes, type ReportedNode, weightOf } from '../rules/cluster-state.js'
import type { ProjectedCluster } from '../rules/projected-cluster.js'

/**
 * The figures of each node now, and when the rules converge in `end`. Both projections list the
 * nodes of `present` in its order, and then those that a plan adds.
 */
export function nodeFigures(
  present: ClusterState,
  now: ProjectedCluster,
  end: ProjectedCluster,
  newcomer: NodeId | undefined,
): RebalanceNode[] {
  const loadUnit = findLoadUnit(now)
  return now.state.nodes.flatMap((node, at) => {
    const state = at < present.nodes.length ? stateOf(node, newcomer) : 'new'
    if (state === 'decommissioned') return []
    return {
      nodeId: node.nodeId,
      state,
      locality: node.locality.map(({ key, value }) => `${key}=${value}`).join(','),
      weight: weightOf(node),
      now: holdingsOf(now, at, loadUnit),
      target: holdingsOf(end, at, loadUnit),
    }
  })
}

function stateOf(
  { nodeId, membership, liveness }: ReportedNode,
  newcomer: NodeId | undefined,
): RebalanceNode['state'] | 'decommissioned' {
  if (membership === 'decommissioned') return membership
  if (liveness.kind === 'down' && nodeId !== newcomer) return 'down'
  return membership === 'member' ? 'live' : membership
}

/**
 * The load that counts as 1: the mean of the nodes that are up and stay. The present and the
 * target share it, so a join shows how much it relieves the others. Undefined if placement would
 * ignore even the busiest node's load, because percentages of a trickle are noise.
 */
function findLoadUnit({ nodes, state }: ProjectedCluster): number | undefined {
  const loads = nodes.map(({ load, size }) => load * size)
  if (Math.max(...loads) < Math.max(1, state.settings.balanceLoadMinPerSec)) return undefined
  const staying = nodes.filter(({ isUp, isLeaving }) => isUp && !isLeaving)
  return loads.reduce((sum, load) => sum + load, 0) / (staying.reduce((sum, { size }) => sum + size, 0) || 1)
}

function holdingsOf(
  { nodes, state }: ProjectedCluster,
  at: number,
  loadUnit: number | undefined,
): RebalanceNode['now'] {
  const node = nodes[at]!
  const { replicas, leaders, load, held } = node
  const arrived = held.filter(({ voters }) => voters.includes(node))
  const { disk } = state.nodes[at]!
  return {
    replicas,
    leaders,
    bytes: arrived.reduce((sum, range) => sum + copiedBytes(range.reported), 0),
    diskFill: disk === undefined || disk.capacityBytes <= 0 ? null : toRatio(1 - disk.freeBytes / disk.capacityBytes),
    load: loadUnit === undefined ? null : toRatio(load / loadUnit),
  }
}

/** Estimates and sums of fractions can end just below 0. */
function toRatio(value: number): number {
  return Math.max(0, Math.round(1_000 * value) / 1_000)
}
