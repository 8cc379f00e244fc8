import { SYSTEM_RANGE_ID } from '@cordillera/ranges'
import { whyBlocked } from './candidates.js'
import { countMachines } from './machines.js'
import type { RuleChoice } from './operator.js'
import type { ProjectedCluster, ProjectedNode, ProjectedRange } from './projected-cluster.js'
import type { RefusalCode } from './reasons.js'
import { FULL_UTILIZATION, isMostlyWrites } from './resources.js'

/** A node that copies replicas must be saturated. Waiting for all copies could take hours. */
const COPYING_UTILIZATION = 0.95
/** Sampling starts earlier, so that a brief dip does not discard the samples. */
export const SAMPLING_UTILIZATION = 0.7
/** A node has room if its utilization is this far below the busy node's. */
export const ROOM_MIN = 0.15
/**
 * The fraction by which a split raises the CPU time of each operation, because it halves the
 * batches.
 */
export const SPLIT_COST = 0.3
/**
 * The fewest small requests in a log entry for which {@link SPLIT_COST} holds. An entry by itself
 * takes as much CPU time as about 40 of its writes. See decision 0020.
 */
const LARGE_BATCH_MIN = 320
/**
 * A split must promise this much more throughput after that cost, because balance is never exact.
 */
const GAIN_MIN = 0.15
/** If bytes are the bottleneck, no range keeps more than this part of a node's target. */
const BYTES_PART_MAX = 1 / 3
/** Smaller nodes count as this size, or one tiny node would multiply the ranges of all. */
const PART_SIZE_MIN = 1 / 2

/** The part of the mean load that a range may keep, so that even a small node has several ranges. */
export function bytesPartMax({ sizes }: ProjectedCluster): number {
  return BYTES_PART_MAX * Math.max(PART_SIZE_MIN, sizes.at(-1) ?? 1)
}

/**
 * Splits a range if that relieves a bottleneck. The conditions depend on the resource:
 *
 * - Smaller ranges cost *CPU time*, so there a split must promise more than it costs, and comes after
 *   balancing.
 * - They cost a *link* or a *disk* nothing. A range's batches cross one link after the other, so each
 *   node even needs several ranges to keep its link busy (decision 0014).
 */
export function chooseLoadSplit(cluster: ProjectedCluster, range: ProjectedRange): RuleChoice {
  const { rangeId, leader, reported } = range
  const { splitLoadPerSec, splitsMax, isLoadNew } = cluster.state.settings
  if (rangeId === SYSTEM_RANGE_ID) return 'system-range'
  if (range.activity <= splitLoadPerSec) return 'below-limits'
  if (leader === undefined) return 'no-leader'
  const blocked = whyBlocked(range)
  if (blocked !== undefined) return blocked
  const isFree = areSplitsFree(cluster, range)
  if (!isFree && !isShortOfCpu(leader)) return 'leader-not-busy'
  // No number of nodes helps a range that cannot split, so that reason comes before the others.
  if (reported.loadSplit !== undefined && reported.loadSplit.kind !== 'key') return reported.loadSplit.kind
  const reason = isFree ? whySmallEnough(cluster, range, leader) : whyNotForCpu(cluster, range, leader)
  if (reason !== undefined) return reason
  if (reported.loadSplit === undefined) return 'no-sample'
  if (isLoadNew) return 'load-is-new'
  if (cluster.splits >= splitsMax) return 'enough-under-way'
  return { code: 'load', operator: { kind: 'split', rangeId, key: reported.loadSplit.key } }
}

/** Splits before balancing if no move could make the range fit. Only the parts are then copied. */
export function chooseEarlyLoadSplit(cluster: ProjectedCluster, range: ProjectedRange): RuleChoice {
  if (range.load === 0) return 'below-limits'
  const isDue = isTooBusyForAll(cluster, range) || isLimitedByBytes(cluster, range)
  return isDue ? chooseLoadSplit(cluster, range) : 'below-limits'
}

/** True if the range alone would keep even the largest node far above the mean. */
function isTooBusyForAll(cluster: ProjectedCluster, { load }: ProjectedRange): boolean {
  return estimateSplitGain(cluster, load / (cluster.sizes[0] ?? 1)).pays
}

/**
 * True if a link or a disk has lately been full, and none of the range's nodes is short of CPU
 * time.
 */
export function isLimitedByBytes({ bottlenecks }: ProjectedCluster, { voters }: ProjectedRange): boolean {
  return bottlenecks.some((resource) => resource !== 'cpu') && !voters.some(isShortOfCpu)
}

/** The setting `rangeSplitEagerly` asks for splits whatever they cost. */
function areSplitsFree(cluster: ProjectedCluster, range: ProjectedRange): boolean {
  return cluster.state.settings.rangeSplitEagerly || isLimitedByBytes(cluster, range)
}

interface SplitGain {
  /** The fraction by which throughput would grow if the bottleneck's load fell to the mean. */
  readonly gain: number
  /** True if that gain is worth the cost of a split. */
  readonly pays: boolean
}

/** Judges a split that would relieve a node with this load. */
export function estimateSplitGain({ meanLoad }: ProjectedCluster, load: number): SplitGain {
  const gain = meanLoad === 0 ? 0 : load / meanLoad - 1
  return { gain, pays: 1 + gain >= (1 + SPLIT_COST) * (1 + GAIN_MIN) }
}

/** The load that only a split can divide. The node's followers can move away without one. */
export function ledLoad({ ranges }: ProjectedCluster, node: ProjectedNode): number {
  return ranges.reduce((sum, { leader, load }) => (leader === node ? sum + load : sum), 0) / node.size
}

function isShortOfCpu({ bottlenecks, utilization }: ProjectedNode): boolean {
  return bottlenecks.includes('cpu') && utilization.cpu >= FULL_UTILIZATION.cpu
}

/**
 * Free splits go on until each range is a small enough part of a node's target. The number of busy
 * ranges thus follows from the number of nodes alone, and no slow peer or client can raise it.
 */
function whySmallEnough(
  cluster: ProjectedCluster,
  range: ProjectedRange,
  leader: ProjectedNode,
): RefusalCode | undefined {
  const { rangeSplitEagerly, balanceTolerance, balanceLoadMinPerSec } = cluster.state.settings
  const whyWithin = (part: number) => (range.load > part * cluster.meanLoad ? undefined : 'movable-whole')
  if (rangeSplitEagerly) return whyWithin(1 + balanceTolerance)
  const isBeside = (node: ProjectedNode): boolean => cluster.shareHost(node, leader)
  if (cluster.leading.every(isBeside)) return cluster.trusted.every(isBeside) ? 'one-machine' : 'no-preferred-room'
  // If every machine has a replica, each receives and writes as much after a split as before. Only
  // what the leader sends can be shared.
  const isLinkFull = leader.bottlenecks.includes('link') || leader.utilization.link >= FULL_UTILIZATION.link
  if (!isLinkFull && countMachines(cluster.trusted) <= range.voters.length) return 'no-room'
  // Halves this light count as noise. They would merge again, even if that brought the bottleneck
  // back.
  if (range.load / 2 <= balanceLoadMinPerSec) return 'movable-whole'
  return whyWithin(bytesPartMax(cluster))
}

function whyNotForCpu(
  cluster: ProjectedCluster,
  range: ProjectedRange,
  leader: ProjectedNode,
): RefusalCode | undefined {
  const reason = whyNoRoom(cluster, leader) ?? whyNoGain(cluster, range, leader) ?? whyNotDivided(cluster, leader)
  // `would-not-pay` advises more nodes, but they would not make small batches worth a split.
  return (reason === undefined || reason === 'would-not-pay') && hasSmallBatches(range) ? 'small-batches' : reason
}

/** True if the range's entries are small. Its leader could serve more writes in the same entries. */
function hasSmallBatches({ activity, reported }: ProjectedRange): boolean {
  return isMostlyWrites(reported) && activity < LARGE_BATCH_MIN * reported.entriesPerSec
}

/** A split divides the work of replicas, but not that of a gateway or of Raft snapshots. */
function whyNotDivided({ state }: ProjectedCluster, leader: ProjectedNode): RefusalCode | undefined {
  if (state.nodes[leader.at]?.isGateway === true) return 'leader-is-gateway'
  const isCopying = leader.sending.moves + leader.receiving.moves > 0
  return isCopying && leader.utilization.cpu < COPYING_UTILIZATION ? 'leader-copying' : undefined
}

function whyNoRoom(cluster: ProjectedCluster, leader: ProjectedNode): RefusalCode | undefined {
  const isElsewhere = (node: ProjectedNode): boolean => !node.isLeaving && !cluster.shareHost(node, leader)
  const isSibling = (node: ProjectedNode): boolean =>
    !node.isLeaving && node !== leader && node.machine === leader.machine
  if (!cluster.nodes.some((node) => isElsewhere(node) || isSibling(node))) return 'one-machine'
  const siblingsHelp = hasFreeCore(cluster, leader)
  const hasRoom = (node: ProjectedNode): boolean =>
    node.utilization.cpu <= leader.utilization.cpu - ROOM_MIN &&
    (isElsewhere(node) || (siblingsHelp && isSibling(node)))
  if (cluster.leading.some(hasRoom)) return undefined
  return cluster.trusted.some(hasRoom) ? 'no-preferred-room' : 'no-room'
}

function whyNoGain(cluster: ProjectedCluster, range: ProjectedRange, leader: ProjectedNode): RefusalCode | undefined {
  if (isTooBusyForAll(cluster, range)) return undefined
  const { gain, pays } = estimateSplitGain(cluster, ledLoad(cluster, leader))
  if (!pays) return gain < GAIN_MIN ? 'load-is-even' : 'would-not-pay'
  const fitsOn = ({ load, size }: ProjectedNode) => load + range.load / size <= leader.load - range.load / leader.size
  return cluster.leading.some(fitsOn) ? 'movable-whole' : undefined
}

/** Each busy node on the leader's host takes one core. */
function hasFreeCore(cluster: ProjectedCluster, leader: ProjectedNode): boolean {
  const here = cluster.nodes.filter((node) => node.isUp && cluster.shareHost(node, leader))
  const cores = Math.max(0, ...here.map(({ at }) => cluster.state.nodes[at]!.cores ?? 0))
  return here.filter(({ utilization }) => utilization.cpu >= FULL_UTILIZATION.cpu).length < cores
}
