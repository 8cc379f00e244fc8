import type { RebalanceBlocker } from '@cordillera/api'
import type { ClusterState, ReportedNode } from '../rules/cluster-state.js'
import { systemReplicas } from '../rules/initial-placement.js'
import { countMachines } from '../rules/machines.js'
import { ProjectedCluster } from '../rules/projected-cluster.js'
import { isSilent, isStaying } from '../rules/rebalance-forecast.js'
import { ZoneTopology } from '../rules/zone-topology.js'

/**
 * Objects to a change after which ranges survive less than before. A cluster that already has too
 * few zones may stay so. Neither state needs ranges.
 */
export function zoneBlocker(present: ClusterState, changed: ClusterState): RebalanceBlocker | undefined {
  const nodes = present.nodes.map((node, at) => (isStaying(changed.nodes[at]!) ? node : asFit(present, node)))
  const before = new ProjectedCluster({ ...present, nodes })
  const after = new ProjectedCluster(changed)
  const code = 'too-few-zones'
  // A single replica survives no loss at all, so zones make no difference.
  if (after.replicas === 1) return undefined
  if (after.bestDiversity(after.replicas) < before.bestDiversity(after.replicas)) {
    return { code, detail: 'a failure domain would be left empty: add a node in it first' }
  }
  const [was, willBe] = [protectionOf(before), protectionOf(after)]
  const remedy = 'would no longer survive the loss of a zone: add a node in the smallest zone first'
  if (was.ofData && !willBe.ofData) return { code, detail: `ranges with ${after.replicas} replicas ${remedy}` }
  const isShrinking = nodes.some((node, at) => isStaying(node) && !isStaying(changed.nodes[at]!))
  const isCause = isShrinking || after.replicas !== before.replicas
  if (isCause && was.ofSystem && !willBe.ofSystem) return { code, detail: `the system range ${remedy}` }
  return undefined
}

/** A node is often drained, full or stopped before it is removed. Its zone still counts on it. */
function asFit(state: ClusterState, node: ReportedNode): ReportedNode {
  const mayServeAgain = isStaying(node) && (node.liveness.kind === 'up' || isSilent(state, node))
  if (!mayServeAgain) return node
  return { ...node, membership: 'member', isUnhealthy: false, liveness: { kind: 'up', sinceMs: 0 } }
}

/** Whether ranges can be placed so that they survive the loss of any zone. */
interface Protection {
  readonly ofData: boolean
  /** The system range has more voters, so it can need more nodes in the small zones. */
  readonly ofSystem: boolean
}

function protectionOf({ state, nodes, replicas }: ProjectedCluster): Protection {
  const staying = nodes.filter(({ isLeaving }) => !isLeaving)
  const living = staying.filter(({ isDead }) => !isDead)
  const zones = new ZoneTopology(living.map(({ at }) => state.nodes[at]!))
  const machines = { staying: countMachines(staying), living: countMachines(living) }
  const systemVoters = Math.max(replicas, systemReplicas(state.settings.replicas, machines))
  return { ofData: zones.canProtect(replicas), ofSystem: zones.canProtect(systemVoters) }
}
