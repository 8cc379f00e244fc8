import { SYSTEM_RANGE_ID } from '@cordillera/ranges'
import { whyBlocked } from './candidates.js'
import type { Choice } from './operator.js'
import type { ProjectedNode, ProjectedRange, Projection } from './projection.js'
import type { RefusalCode } from './reasons.js'

/** A node is busy once its event loop reaches this utilization. */
export const BUSY_UTILIZATION = 0.8
/** Sampling starts earlier, so that a brief dip does not discard the samples. */
export const SAMPLING_UTILIZATION = 0.7
/** A node has room if its utilization is this far below the busy node's. */
const ROOM_MIN = 0.15
/** It must also serve fewer requests, by this share of the busy node's. */
const GAP_SHARE_MIN = 0.4

/**
 * Splits a range if another host, or a sibling with a free core, could then relieve its leader. Ask
 * after balancing leaders, because moving an existing range is cheaper. See decision 0006.
 */
export function chooseLoadSplit(cluster: Projection, range: ProjectedRange): Choice {
  const { rangeId, leader, picture } = range
  const { splitLoadPerSec, splitsMax } = cluster.picture.settings
  if (rangeId === SYSTEM_RANGE_ID) return 'system-range'
  if (range.load <= splitLoadPerSec) return 'below-limits'
  if (leader === undefined) return 'no-leader'
  const reason = whyBlocked(range) ?? whyNoRelief(cluster, range, leader)
  if (reason !== undefined) return reason
  if (picture.loadSplit?.kind !== 'key') return picture.loadSplit?.kind ?? 'no-sample'
  if (leader.isShedding) return 'leader-shedding'
  if (cluster.splits >= splitsMax) return 'enough-under-way'
  return { code: 'load', operator: { kind: 'split', rangeId, key: picture.loadSplit.key } }
}

function whyNoRelief(cluster: Projection, range: ProjectedRange, leader: ProjectedNode): RefusalCode | undefined {
  const isElsewhere = (node: ProjectedNode): boolean => !node.isLeaving && !cluster.shareHost(node, leader)
  const isSibling = (node: ProjectedNode): boolean =>
    !node.isLeaving && node !== leader && node.machine === leader.machine
  if (!cluster.nodes.some((node) => isElsewhere(node) || isSibling(node))) return 'one-machine'
  if (leader.utilization < BUSY_UTILIZATION) return 'leader-not-busy'
  const siblingsHelp = hasFreeCore(cluster, leader)
  const withRoom = cluster.leading.filter(
    (node) =>
      node.utilization <= leader.utilization - ROOM_MIN && (isElsewhere(node) || (siblingsHelp && isSibling(node))),
  )
  if (withRoom.length === 0) return 'no-room'
  const gap = leader.load - Math.min(...withRoom.map(({ load }) => load))
  if (gap < leader.load * GAP_SHARE_MIN) return 'load-is-even'
  return range.load <= gap / 2 ? 'movable-whole' : undefined
}

/** Each busy node on the leader's host takes one core. */
function hasFreeCore(cluster: Projection, leader: ProjectedNode): boolean {
  const here = cluster.nodes.filter((node) => node.isUp && cluster.shareHost(node, leader))
  const cores = Math.max(0, ...here.map(({ at }) => cluster.picture.nodes[at]!.cores ?? 0))
  return here.filter(({ utilization }) => utilization >= BUSY_UTILIZATION).length < cores
}
