import type { RebalanceBlocker, RebalancePlanRequest } from '@cordillera/api'
import { CordilleraError, conflict, listIds, type NodeId, type RangeId, roughDuration } from '@cordillera/base'
import { hasQuorum } from '../rules/candidates.js'
import type { ClusterState, PlacementSettings, ReportedNode } from '../rules/cluster-state.js'
import { decideDecommission } from '../rules/decommission.js'
import { listRanges } from '../rules/describe.js'
import { describeRefusal } from '../rules/explain.js'
import { effectiveReplicas } from '../rules/initial-placement.js'
import { chooseDrain, chooseRepair } from '../rules/keep-replicas.js'
import { checkPreference, unmatchedLocalities } from '../rules/leader-preference.js'
import { isNamedBy } from '../rules/machines.js'
import { ProjectedCluster, type ProjectedRange } from '../rules/projected-cluster.js'
import { REASONS } from '../rules/reasons.js'
import { isSilent } from '../rules/rebalance-forecast.js'
import { withAddedNodes } from './added-nodes.js'
import { zoneBlocker } from './zone-blocker.js'

/** Blockers that end by themselves or with one command. */
const PASSING = [
  'paused',
  'placement-off',
  'node-down',
  'node-joining',
  'no-leader',
  'scattering',
  'splitting',
  'split-first',
  'no-preferred-node',
]

/**
 * A refusal names this many blockers. The plan lists all. More would make the message hard to read.
 */
const REASONS_MAX = 3

/** A plan fails on a lasting blocker, and on no other. */
export function isLasting({ code }: RebalanceBlocker): boolean {
  return !PASSING.includes(code)
}

/** Refuses a command whose plan fails, but lets it wait for a node that has just joined. */
export function assertFeasible(blockers: readonly RebalanceBlocker[], newcomer: NodeId | undefined): void {
  const lasting = blockers.filter(isLasting)
  if (lasting.length === 0) return
  const reasons = lasting.slice(0, REASONS_MAX).map(({ code, detail }) => `${detail} (${code})`)
  const detail = reasons.join('; ')
  if (newcomer === undefined) throw conflict(`${detail}; to go ahead anyway, use --force, or force=true over HTTP`)
  throw new CordilleraError('UNAVAILABLE', { detail: `node ${newcomer} has just joined: ${detail}` })
}

export interface PlannedChange {
  /** The cluster just after the change, before anything has moved. */
  readonly state: ClusterState
  /** Why the change cannot work, as far as the nodes and settings show without a forecast. */
  readonly blockers: RebalanceBlocker[]
}

/**
 * Applies a plan's change to the state. A node that cannot leave stays, with a blocker.
 */
export function withChange(present: ClusterState, request: RebalancePlanRequest): PlannedChange {
  const { remove = [], set } = request
  checkPreference(set?.leadersIn)
  const settings = { ...present.settings, ...set }
  const blockers: RebalanceBlocker[] = []
  let nodes = withAddedNodes(present.nodes, request)
  for (const nodeId of remove) {
    const { verdict, code, detail } = decideDecommission(layoutOf({ ...present, settings, nodes }), nodeId)
    if (verdict === 'blocked') blockers.push({ code, detail: `node ${nodeId} must stay: ${detail}` })
    if (verdict === 'possible') nodes = nodes.map((node) => (isNamedBy(node, nodeId) ? asLeaving(node) : node))
  }
  const state = { ...present, settings, nodes }
  const { replicas } = new ProjectedCluster(layoutOf(state))
  if (set?.replicas !== undefined && replicas < effectiveReplicas(set.replicas, Number.POSITIVE_INFINITY)) {
    blockers.push({ code: 'too-few-nodes', detail: 'each replica of a range needs a node of its own: add nodes' })
  }
  if (settings.replicas === 1 && present.settings.replicas > 1) {
    blockers.push({ code: 'single-copy', detail: 'with one replica of each range, a lost disk means lost data' })
  }
  if (blockers.length > 0) return { state, blockers }
  const ofZones = zoneBlocker(layoutOf(present), layoutOf(state))
  if (ofZones !== undefined) blockers.push(ofZones)
  const unmatched = set?.leadersIn === undefined ? [] : unmatchedLocalities(state)
  if (unmatched.length > 0)
    blockers.push({ code: 'no-preferred-node', detail: `no node is in ${unmatched.join(' or ')}; check leadersIn` })
  return { state, blockers }
}

/** Only the nodes and settings. Ranges, and placement that is off, have blockers of their own. */
function layoutOf(state: ClusterState): ClusterState {
  return { ...state, settings: { ...state.settings, placementEnabled: true }, ranges: [] }
}

function asLeaving(node: ReportedNode): ReportedNode {
  return { ...node, membership: 'decommissioning' }
}

/**
 * Lists the present faults, and the work that the rules leave undone when they converge in `end`.
 */
export function* faultBlockers(
  now: ProjectedCluster,
  end: ProjectedCluster,
  newcomer: NodeId | undefined,
): Iterable<RebalanceBlocker> {
  const lost = now.ranges.filter(({ voters }) => !hasQuorum(voters))
  const leaderless = now.ranges.filter(({ voters, leader }) => leader === undefined && hasQuorum(voters))
  const stuck = end.ranges.filter((range) => lacksTarget(end, range))
  for (const [at, node] of now.state.nodes.entries()) {
    // It counts as down until its first heartbeat, which is no fault.
    if (node.nodeId === newcomer) continue
    // The rules do not wait for a node without voters, but the copies that have begun do.
    const holdsUpCopies = node.liveness.writtenOff === 'empty' && now.nodes[at]!.replicas > 0
    if (isSilent(now.state, node) || holdsUpCopies) {
      const wait = roughDuration(now.state.settings.deadAfterMs)
      yield { code: 'node-down', detail: `node ${node.nodeId} is down; placement waits up to ${wait} for it to return` }
    }
    if (lacksSpace(node, end.state.nodes[at]!, stuck)) {
      yield { code: 'disk-space', detail: `node ${node.nodeId} runs out of disk space: add a node or free space` }
    }
  }
  if (lost.length > 0) yield rangeBlocker(now, 'no-quorum', lost)
  if (leaderless.length > 0) yield rangeBlocker(now, 'no-leader', leaderless)
  if (stuck.length > 0) yield rangeBlocker(end, 'no-target', stuck)
}

/** True if a replica or the leadership of the range must move, and no node can take it. */
function lacksTarget(cluster: ProjectedCluster, range: ProjectedRange): boolean {
  return chooseRepair(cluster, range) === 'no-target' || chooseDrain(cluster, range) === 'no-target'
}

/** A disk that is full already blocks nothing, unless ranges are stuck for lack of a target. */
function lacksSpace(now: ReportedNode, end: ReportedNode, stuck: readonly ProjectedRange[]): boolean {
  if (now.disk === undefined || end.disk === undefined || end.disk.freeBytes > 0) return false
  return end.disk.freeBytes < now.disk.freeBytes || stuck.length > 0
}

/** Names all the ranges, and gives the rules' reason for the first. */
function rangeBlocker(
  cluster: ProjectedCluster,
  code: 'no-quorum' | 'no-leader' | 'no-target',
  ranges: readonly ProjectedRange[],
): RebalanceBlocker {
  const first = ranges[0]!
  const rule = chooseDrain(cluster, first) === code ? 'drain-leaders' : 'keep-replicas'
  return { code, detail: `${listRanges(ranges)}: ${describeRefusal(cluster, rule, code, first)}` }
}

/** The ranges that are about to split. */
export interface PendingSplits {
  /** A forecast counts the copies of these ranges as if they were not split, which gives too few. */
  readonly beforeCopy: readonly RangeId[]
  readonly bySize: readonly RangeId[]
  readonly forLoad: readonly RangeId[]
}

/** Lists the events that will bring work which a forecast cannot see yet. */
export function* waitBlockers(
  { isScattering }: PlacementSettings,
  newcomer: NodeId | undefined,
  { beforeCopy, bySize, forLoad }: PendingSplits,
): Iterable<RebalanceBlocker> {
  if (newcomer !== undefined) yield { code: 'node-joining', detail: `node ${newcomer} has just joined` }
  if (isScattering) yield { code: 'scattering', detail: REASONS.scattering }
  if (beforeCopy.length > 0)
    yield { code: 'split-first', detail: `${listIds('range', beforeCopy)}: ${REASONS['split-first']}` }
  else if (bySize.length > 0)
    yield { code: 'splitting', detail: `${listIds('range', bySize)}: waiting to split by size` }
  if (forLoad.length > 0) yield { code: 'splitting', detail: `${listIds('range', forLoad)}: waiting to split for load` }
}

/** The switch with which an administrator holds the work back, if there is one. */
export function holdOf({ placementEnabled, pausedForMs }: PlacementSettings): RebalanceBlocker | undefined {
  if (!placementEnabled) return { code: 'placement-off', detail: REASONS['placement-off'] }
  return pausedForMs > 0 ? { code: 'paused', detail: REASONS.paused } : undefined
}
