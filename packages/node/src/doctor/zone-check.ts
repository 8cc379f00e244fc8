import { type Finding, finding, listIds, type RangeId } from '@cordillera/base'
import { tryVitalZone, zonesOf } from '../metrics/vital-zone.js'
import { nodesIn } from '../status/cluster-view.js'
import type { DoctorInput } from './doctor-input.js'

/** Finds the ranges that would lose their majority with one zone. */
export function* checkZones({ view }: DoctorInput): Iterable<Finding> {
  const zones = zonesOf(view.registered, nodesIn(view, 'decommissioned'))
  const ranges: RangeId[] = []
  const vital = new Set<string>()
  for (const { rangeId, replicas } of view.descriptors) {
    const zone = tryVitalZone(zones, replicas)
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
    next: 'if cordillera rebalance status shows no moves, move a node to a new or the smallest zone, or start one there with --join and --locality',
    ranges,
  })
}
