import type { NodeId } from '@cordillera/base'
import { hasQuorum } from './candidates.js'
import type { ClusterState } from './cluster-state.js'
import { listRanges } from './describe.js'
import { effectiveReplicas } from './initial-placement.js'
import { countMachines, isNamedBy } from './machines.js'
import { ProjectedCluster } from './projected-cluster.js'

export interface DecommissionAnswer {
  /** `done`: the node is empty. `blocked`: decommissioning could not finish. */
  readonly verdict: 'possible' | 'blocked' | 'done'
  readonly code: DecommissionCode
  readonly detail: string
}

export type DecommissionCode =
  | 'can-be-emptied'
  | 'empty'
  | 'unknown-node'
  | 'last-node'
  | 'too-few-nodes'
  | 'too-few-live-nodes'
  | 'placement-off'
  | 'no-quorum'

/**
 * Checks whether a node can be emptied, before or during its decommissioning. Removing a node must
 * never lower the replication factor: an administrator has to change that setting first.
 */
export function decideDecommission(state: ClusterState, nodeId: NodeId): DecommissionAnswer {
  const cluster = new ProjectedCluster(state)
  const node = cluster.nodes.find((known) => known.nodeId === nodeId)
  const held = cluster.ranges.filter(({ members }) => members.some((member) => isNamedBy(member, nodeId)))
  const rangesLeft = held.length
  const blocked = (code: DecommissionCode, detail: string) => ({ verdict: 'blocked', code, detail }) as const
  if (node === undefined) return blocked('unknown-node', `there is no node ${nodeId}`)
  if (rangesLeft === 0 && node.isLeaving) {
    return { verdict: 'done', code: 'empty', detail: `node ${nodeId} has no replicas left` }
  }

  const { settings } = state
  const staying = cluster.nodes.filter((other) => !isNamedBy(other, nodeId) && !other.isLeaving)
  const machines = countMachines([node, ...staying])
  const before = effectiveReplicas(settings.replicas, machines)
  if (staying.length === 0) return blocked('last-node', `node ${nodeId} is the last one: add a node first`)
  if (effectiveReplicas(settings.replicas, countMachines(staying)) < before) {
    return blocked('too-few-nodes', `${before} replicas on ${machines} nodes: add a node or lower the replicas setting`)
  }
  if (!settings.placementEnabled) return blocked('placement-off', 'placementEnabled is off: switch it on first')

  const unavailable = staying.filter(({ receives }) => !receives).map((other) => other.nodeId)
  const available = countMachines(staying.filter(({ receives }) => receives))
  if (available < before) {
    const problem = `without node ${nodeId}, ${available} nodes accept replicas and ${before} are needed`
    const remedy = `bring back node ${unavailable.join(', ')}, add a node, or lower the replicas setting`
    return blocked('too-few-live-nodes', `${problem}: ${remedy}`)
  }
  const lost = held.filter(({ voters }) => !hasQuorum(voters))
  if (lost.length > 0) {
    return blocked('no-quorum', `no majority of ${listRanges(lost)} is reachable: bring its nodes back, or recover it`)
  }
  const subject = rangesLeft === 1 ? '1 range has' : `${rangesLeft} ranges have`
  const detail = `${subject} a replica on node ${nodeId}; all of them can move`
  return { verdict: 'possible', code: 'can-be-emptied', detail }
}
