import type { NodeId } from '@cordillera/base'
import type { NodePicture } from './cluster-picture.js'
import { FULL_UTILIZATION, RESOURCES, type Resource } from './resources.js'

/** A resource of a node that is a limit: it has been full for half a minute, now or lately. */
export interface Bottleneck {
  readonly nodeId: NodeId
  readonly resource: Resource
  /** How full it is now. */
  readonly utilization: number
}

export function bottlenecksOf(nodes: readonly NodePicture[]): Bottleneck[] {
  return nodes.flatMap(({ nodeId, contact, limits, utilization }) =>
    contact.kind === 'up' ? limits.map((resource) => ({ nodeId, resource, utilization: utilization[resource] })) : [],
  )
}

/** The resources that are a limit on some node. */
export function limitsOf(nodes: readonly NodePicture[]): Resource[] {
  const bottlenecks = bottlenecksOf(nodes)
  return RESOURCES.filter((limit) => bottlenecks.some(({ resource }) => resource === limit))
}

/**
 * The fullest of the bottlenecks, if there is one. Among those that are not full now, a CPU comes
 * last, because only its utilization stays above 0 while nothing waits for it.
 */
export function findBottleneck(
  nodes: readonly NodePicture[],
  among: readonly Resource[] = RESOURCES,
): Bottleneck | undefined {
  const bottlenecks = bottlenecksOf(nodes).filter(({ resource }) => among.includes(resource))
  const rank = ({ resource, utilization }: Bottleneck): number =>
    resource === 'cpu' && utilization < FULL_UTILIZATION.cpu ? utilization - 1 : utilization
  return bottlenecks.sort((a, b) => rank(b) - rank(a))[0]
}
