import type { NodeId } from '@cordillera/base'
import type { ReportedNode } from './cluster-state.js'
import { FULL_UTILIZATION, RESOURCES, type Resource } from './resources.js'

/** A resource of a node that has been full for half a minute, now or lately. */
export interface Bottleneck {
  readonly nodeId: NodeId
  readonly resource: Resource
  /** How full it is now. */
  readonly utilization: number
}

export function bottlenecksOf(nodes: readonly ReportedNode[]): Bottleneck[] {
  return nodes.flatMap(({ nodeId, liveness, bottlenecks, utilization }) =>
    liveness.kind === 'up'
      ? bottlenecks.map((resource) => ({ nodeId, resource, utilization: utilization[resource] }))
      : [],
  )
}

/** The resources that are a bottleneck on some node. */
export function bottleneckResources(nodes: readonly ReportedNode[]): Resource[] {
  const bottlenecks = bottlenecksOf(nodes)
  return RESOURCES.filter((one) => bottlenecks.some(({ resource }) => resource === one))
}

/**
 * The fullest of the bottlenecks, if there is one. Among those that are not full now, a CPU comes
 * last, because only its utilization stays above 0 while nothing waits for it.
 */
export function findBottleneck(
  nodes: readonly ReportedNode[],
  among: readonly Resource[] = RESOURCES,
): Bottleneck | undefined {
  const bottlenecks = bottlenecksOf(nodes).filter(({ resource }) => among.includes(resource))
  const rank = ({ resource, utilization }: Bottleneck): number =>
    resource === 'cpu' && utilization < FULL_UTILIZATION.cpu ? utilization - 1 : utilization
  return bottlenecks.sort((a, b) => rank(b) - rank(a))[0]
}
