import type { RebalancePlanRequest } from '@cordillera/api'
import { badRequest } from '@cordillera/base'
import type { ReportedNode } from '../rules/cluster-state.js'
import { type Locality, pairDiversity, parseLocality } from '../rules/locality.js'
import { isStaying } from '../rules/rebalance-forecast.js'
import { IDLE } from '../rules/resources.js'

/** Appends the nodes that a plan imagines to join. */
export function withAddedNodes(
  present: readonly ReportedNode[],
  { add = 0, locality, weight }: RebalancePlanRequest,
): readonly ReportedNode[] {
  const tiers = locality === undefined ? undefined : parseLocality(locality)
  if (locality !== undefined && (tiers === undefined || add === 0)) {
    throw badRequest('locality needs nodes to add, and a form like zone=a')
  }
  if (weight !== undefined && add === 0) throw badRequest('weight needs nodes to add')
  const nodes = [...present]
  for (let i = 0; i < add; i++) nodes.push({ ...newNode(nodes, tiers), weight })
  return nodes
}

/** A host of its own, with an empty disk like that of a node in the zone that has the fewest. */
function newNode(nodes: readonly ReportedNode[], locality: Locality | undefined): ReportedNode {
  const nodeId = Math.max(...nodes.map((node) => node.nodeId)) + 1
  const peerAddress = `new-${nodeId}`
  const { disk, locality: tiers } = nodeOfSmallestZone(nodes.filter(isStaying))
  return {
    nodeId,
    peerAddress,
    locality: locality ?? tiers.map((tier) => (tier.key === 'host' ? { ...tier, value: peerAddress } : tier)),
    membership: 'member',
    liveness: { kind: 'up', sinceMs: 0 },
    isUnhealthy: false,
    utilization: IDLE,
    bottlenecks: [],
    disk: disk && { ...disk, freeBytes: disk.capacityBytes },
  }
}

function nodeOfSmallestZone(nodes: readonly ReportedNode[]): ReportedNode {
  const zones = nodes.map(({ locality }) => locality.filter(({ key }) => key !== 'host'))
  const sizes = zones.map((zone) => zones.filter((other) => pairDiversity(zone, other) === 0).length)
  return nodes[sizes.indexOf(Math.min(...sizes))]!
}
