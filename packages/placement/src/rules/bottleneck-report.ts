import type { NodeId } from '@cordillera/base'
import { type Bottleneck, bottlenecksOf, findBottleneck } from './bottleneck.js'
import { type ClusterState, weightOf } from './cluster-state.js'
import { SchedulingRound } from './decide.js'
import { describeFullness } from './describe.js'
import { chooseLoadSplit, ROOM_MIN } from './load-splits.js'
import { SPARE_UTILIZATION } from './node-capacity-estimator.js'
import type { RuleChoice } from './operator.js'
import { ProjectedCluster, type ProjectedRange } from './projected-cluster.js'
import { REASONS } from './reasons.js'
import { NO_WAITS } from './rebalance-forecast.js'
import { FULL_UTILIZATION, RESOURCES, type Resource } from './resources.js'

/** The cluster's fullest resource, and what would relieve it. `doctor` and the status show this. */
export interface BottleneckReport extends Bottleneck {
  /** False if it was full in the last minutes, but is not now. */
  readonly isFull: boolean
  /** The other nodes on which that resource is or was full. */
  readonly otherNodes: NodeId[]
  readonly detail: string
  /** A code of `range explain`, if the rules name an obstacle that more machines would not remove. */
  readonly remedy: Remedy['remedy']
  readonly advice: string
}

interface Remedy {
  readonly remedy: keyof typeof ADVICE | keyof typeof REASONS
  /** The range that the advice is about. */
  readonly range?: ProjectedRange
}

const UPGRADES: Record<Resource, string> = { cpu: 'more CPU', link: 'faster links', disk: 'faster disks' }

/** The advice for which the rules have no sentence, because it is not about a single refusal. */
const ADVICE = {
  relieving: () => 'placement is splitting or moving busy ranges; run cordillera wait balanced',
  'add-nodes': (resource: Resource) => `add machines, or give them ${UPGRADES[resource]}: no split or move would help`,
  'splits-off': () => 'rangeSplitLoadPerSec keeps it from splitting; restore the default of that setting, or lower it',
  'other-work': () => "its ranges do not explain that; look for the node's other work, such as forwarding for clients",
  none: () => 'nothing, because the resource has room again',
}

/** Costs a round of the rules if there is a bottleneck, so it yields often. */
export function* bottleneckSteps(state: ClusterState): Generator<void, BottleneckReport | null> {
  // The caller has just built the cluster state.
  yield
  // Without the threshold, the rules say what a split of even a quiet range would achieve.
  const settings = { ...withoutWaits(state).settings, splitLoadPerSec: 0 }
  const cluster = new ProjectedCluster({ ...state, settings, underWay: [] })
  yield
  // A start or a backup keeps a CPU busy too. That limits nothing while there are hardly any
  // requests.
  const among = RESOURCES.filter((resource) => resource !== 'cpu' || !isQuiet(cluster, cluster.ranges))
  const bottleneck = findBottleneck(state.nodes, among)
  if (bottleneck === undefined) return null
  const { nodeId, resource, utilization } = bottleneck
  const isFull = utilization >= FULL_UTILIZATION[resource]
  const otherNodes = bottlenecksOf(state.nodes)
    .filter((other) => other.resource === resource && other.nodeId !== nodeId)
    .map((other) => other.nodeId)
  const hasEnded = !isFull && isQuiet(cluster, cluster.ranges)
  const { remedy, range }: Remedy = hasEnded
    ? { remedy: 'none' }
    : ((yield* remedyOfPlacement(state, cluster)) ?? remedyWhenConverged(state, cluster, bottleneck))
  const condition = !isFull && remedy === 'add-nodes' ? 'if requests are still slow, ' : ''
  const subject = range === undefined ? '' : `range ${range.rangeId} is the busiest on node ${nodeId}, and `
  const reason = isReason(remedy) ? REASONS[remedy] : ADVICE[remedy](resource)
  const mayBeWeak = isFull && (remedy === 'add-nodes' || remedy === 'load-is-even')
  const onWeight = mayBeWeak ? adviceOnWeight(cluster, bottleneck) : undefined
  const advice = onWeight ?? condition + subject + reason + (remedy === 'one-machine' ? noteOnOneMachine(resource) : '')
  return { ...bottleneck, isFull, otherNodes, detail: describeFullness(bottleneck), remedy, advice }
}

/**
 * Names a node that is full although the other machines have room under the same load per weight.
 * It is only advice, because clients in a closed loop fill some node even among equal ones.
 */
function adviceOnWeight(cluster: ProjectedCluster, { nodeId, resource, utilization }: Bottleneck): string | undefined {
  const { state, leading, meanLoad } = cluster
  const { at, machine, load } = cluster.node(nodeId)!
  const others = leading.filter((other) => other.machine !== machine)
  const roomy = Math.min(SPARE_UTILIZATION[resource], utilization - ROOM_MIN)
  if (others.length === 0 || others.some((other) => other.utilization[resource] >= roomy)) return undefined
  if (load > meanLoad * (1 + state.settings.balanceTolerance)) return undefined
  const otherwise = resource === 'cpu' ? 'spread the clients over all nodes' : 'add machines'
  return (
    `node ${nodeId} has a weight of ${weightOf(state.nodes[at])}, and the others have room under the same load per weight; ` +
    `if its machine is slower, replace it or lower its weight with cordillera node weight ${machine} WEIGHT; otherwise ${otherwise}`
  )
}

/** The rules give this reason only for nodes without siblings, and those do not sample their keys. */
function noteOnOneMachine(resource: Resource): string {
  const cores = resource === 'cpu' ? '; if the machine has idle cores, use --processes first' : ''
  return `${cores}; none of this helps if most requests go to one key`
}

/** The ranges that the rules would split for load, or will once their leaders have found a key. */
export function dueLoadSplits(state: ClusterState): ProjectedRange[] {
  if (findBottleneck(state.nodes) === undefined) return []
  const cluster = new ProjectedCluster({ ...withoutWaits(state), underWay: [] })
  return cluster.ranges.filter((range) => isAboutToSplit(chooseLoadSplit(cluster, range)))
}

function isAboutToSplit(choice: RuleChoice): boolean {
  return typeof choice !== 'string' || choice === 'no-sample'
}

/** Undefined if the rules have nothing left to do for a busy range. */
function* remedyOfPlacement(state: ClusterState, cluster: ProjectedCluster): Generator<void, Remedy | undefined> {
  const { settings, underWay } = state
  const round = new SchedulingRound(withoutWaits(state))
  yield* round.steps()
  const decided = round.decisions.map(({ operator }) => operator)
  const hasWork = [...underWay, ...decided].some(
    ({ kind, rangeId }) => kind !== 'merge' && (cluster.range(rangeId)?.load ?? 0) > 0,
  )
  if (!hasWork) return undefined
  return { remedy: !settings.placementEnabled ? 'placement-off' : settings.pausedForMs > 0 ? 'paused' : 'relieving' }
}

/** Goes by the reason why the node's busiest range does not split. */
function remedyWhenConverged({ settings }: ClusterState, cluster: ProjectedCluster, bottleneck: Bottleneck): Remedy {
  const node = cluster.node(bottleneck.nodeId)!
  const mayBeSplit = ({ activity }: ProjectedRange): boolean => activity > settings.splitLoadPerSec
  const loadHere = ({ leader, load, followerLoad }: ProjectedRange): number =>
    (leader === node ? load : followerLoad) / node.size
  const held = isQuiet(cluster, node.held) ? [] : node.held.filter((range) => range.activity > 0)
  for (const range of held.sort((a, b) => loadHere(b) - loadHere(a))) {
    const choice = chooseLoadSplit(cluster, range)
    if (choice === 'system-range' || (choice === 'leader-not-busy' && bottleneck.resource === 'cpu')) continue
    if (isAboutToSplit(choice) && !mayBeSplit(range)) return { remedy: 'splits-off', range }
    const reason = loadHere(range) > node.load / 2 ? choice : despiteItsKeys(cluster, range, choice)
    if (typeof reason !== 'string') return { remedy: 'relieving' }
    if (isReason(reason) && reason !== 'no-room' && reason !== 'movable-whole') return { remedy: reason, range }
    // The status would otherwise wait for a split, and also say that no split would help.
    const isDue = cluster.ranges.some((other) => mayBeSplit(other) && isAboutToSplit(chooseLoadSplit(cluster, other)))
    return { remedy: isDue ? 'no-sample' : 'add-nodes' }
  }
  return { remedy: bottleneck.utilization >= FULL_UTILIZATION[bottleneck.resource] ? 'other-work' : 'none' }
}

/** The keys of one range among many are the obstacle only if the rules would otherwise split it. */
function despiteItsKeys(cluster: ProjectedCluster, range: ProjectedRange, choice: RuleChoice): RuleChoice {
  const unsampled = chooseLoadSplit(cluster, { ...range, reported: { ...range.reported, loadSplit: undefined } })
  return unsampled === 'no-sample' ? choice : unsampled
}

function isReason(code: string): code is keyof typeof REASONS {
  return code in REASONS
}

function withoutWaits(state: ClusterState): ClusterState {
  return { ...state, settings: { ...state.settings, ...NO_WAITS } }
}

function isQuiet({ state }: ProjectedCluster, ranges: readonly ProjectedRange[]): boolean {
  return ranges.reduce((sum, { activity }) => sum + activity, 0) <= state.settings.balanceLoadMinPerSec
}
