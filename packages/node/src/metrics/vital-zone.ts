import type { NodeId } from '@cordillera/base'
import { parseLocality, type RegisteredNode, ZoneTopology } from '@cordillera/placement'
import type { ReplicaDescriptor } from '@cordillera/ranges'

/** With fewer voters, a range does not even survive the loss of a node. */
const VOTERS_MIN = 3

const isVoter = ({ type }: ReplicaDescriptor): boolean => type === 'voter' || type === 'incoming'

export function zonesOf(registered: readonly RegisteredNode[], decommissioned: readonly NodeId[]): ZoneTopology {
  const staying = registered.filter(({ nodeId }) => !decommissioned.includes(nodeId))
  return new ZoneTopology(staying.map(({ nodeId, locality }) => ({ nodeId, locality: parseLocality(locality) ?? [] })))
}

/** The zone whose loss would stop a range, although the loss of one node would not. */
export function tryVitalZone(zones: ZoneTopology, replicas: readonly ReplicaDescriptor[]): string | undefined {
  const voters = replicas.every(isVoter) ? replicas : replicas.filter(isVoter)
  return voters.length < VOTERS_MIN ? undefined : zones.vitalZoneOf(voters)
}
