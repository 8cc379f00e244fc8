import { type Finding, finding, listIds, type RangeId } from '@cordillera/base'
import { parseLocality, ZoneTopology } from '@cordillera/placement'
import type { ReplicaDescriptor } from '@cordillera/ranges'
import { nodesIn } from '../status/cluster-view.js'
import type { DoctorInput } from './doctor-input.js'

/** With fewer voters, a range does not even survive the loss of a node. */
const VOTERS_MIN = 3

const isVoter = ({ type }: ReplicaDescriptor): boolean => type === 'voter' || type === 'incoming'

/** Finds the ranges that would lose their majority with one zone. */
export function* checkZones({ view }: DoctorInput): Iterable<Finding> {
  const gone = nodesIn(view, 'decommissioned')
  const nodes = view.registered
    .filter(({ nodeId }) => !gone.includes(nodeId))
    .map(({ nodeId, locality }) => ({ nodeId, locality: parseLocality(locality) ?? [] }))
  const zones = new ZoneTopology(nodes)
  if (!zones.areSeveral) return
  const ranges: RangeId[] = []
  const vital = new Set<string>()
  for (const { rangeId, replicas } of view.descriptors) {
    const voters = replicas.every(isVoter) ? replicas : replicas.filter(isVoter)
    const zone = voters.length < VOTERS_MIN ? undefined : zones.vitalZoneOf(voters)
    if (zone === undefined) continue
    ranges.push(rangeId)
    vital.add(zone)
  }
  if (ranges.length === 0) return
  yield finding({
    code: 'ZONE_LOSS_UNSAFE',
    severity: 'warning',
    title: `${listIds('Range', ranges)} would not survive the loss of a zone`,
    cause: `Half or more of the replicas of each are in ${[...vital].sort().join(' or ')}.`,
    next: 'if cordillera rebalance status shows no moves, start a node with --join and --locality in a new or the smallest zone',
    ranges,
  })
}
