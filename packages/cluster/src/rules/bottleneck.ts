import type { NodeId } from '@cordillera/base'
import type { NodePicture } from './cluster-picture.js'
import { FULL_UTILIZATION, RESOURCES, type Resource } from './resources.js'

/** A resource of a node that is full, or has been in the last minutes. */
export interface Bottleneck {
  readonly nodeId: NodeId
  readonly resource: Resource
  /** How full it is now. */
  readonly utilization: number
}

export function bottlenecksOf(nodes: readonly NodePicture[]): Bottleneck[] {
  return nodes.flatMap(({ nodeId, contact, limits, utilization }) =>
    RESOURCES.filter(
      (resource) => contact.kind === 'up' && (limits.includes(resource) || utilization[resource] >= FULL_UTILIZATION),
    ).map((resource) => ({ nodeId, resource, utilization: utilization[resource] })),
  )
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
    resource === 'cpu' && utilization < FULL_UTILIZATION ? utilization - 1 : utilization
  return bottlenecks.sort((a, b) => rank(b) - rank(a))[0]
}
