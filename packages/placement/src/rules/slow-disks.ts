import type { NodeId } from '@cordillera/base'
import { type ClusterState, type ReportedNode, weightOf } from './cluster-state.js'

/**
 * Finds the nodes whose disks are slow because of their load. Placement treats them as healthy,
 * since only moves can relieve them. A disk is at fault itself if a healthy node keeps up with
 * about as many bytes for its weight.
 */
export function findOverworked({ nodes, ranges, settings }: ClusterState): ReadonlySet<NodeId> {
  const slow = nodes.filter(({ isOnlySlow }) => isOnlySlow === true)
  if (slow.length === 0) return new Set()
  const written = new Map<NodeId, number>()
  const writtenBy = (nodeId: NodeId): number => written.get(nodeId) ?? 0
  for (const { descriptor, writeBytesPerSec } of ranges) {
    for (const { nodeId, type } of descriptor.replicas) {
      if (type !== 'learner') written.set(nodeId, writtenBy(nodeId) + writeBytesPerSec)
    }
  }
  const healthy = nodes.filter(({ liveness, isUnhealthy }) => liveness.kind === 'up' && !isUnhealthy)
  const perWeight = (node: ReportedNode): number => writtenBy(node.nodeId) / weightOf(node)
  const isOutdone = (node: ReportedNode): boolean =>
    healthy.some((other) => perWeight(other) * (1 + settings.balanceTolerance) >= perWeight(node))
  return new Set(slow.filter((node) => !isOutdone(node)).map(({ nodeId }) => nodeId))
}
