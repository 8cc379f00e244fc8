import type { NodeId } from '@cordillera/base'
import { type Bottleneck, bottlenecksOf, findBottleneck } from './bottleneck.js'
import type { ClusterPicture } from './cluster-picture.js'
import { DecisionRound } from './decide.js'
import { describeFullness } from './describe.js'
import { UNHINDERED } from './forecast.js'
import { chooseLoadSplit } from './load-splits.js'
import { type ProjectedNode, type ProjectedRange, Projection } from './projection.js'
import { REASONS, verdictOf } from './reasons.js'
import { FULL_UTILIZATION, RESOURCES, type Resource } from './resources.js'

/** The cluster's fullest resource, and what would relieve it. `doctor` and the status show this. */
export interface BottleneckReport extends Bottleneck {
  /** False if it was full in the last minutes, but is not now. */
  readonly isFull: boolean
  /** The other nodes on which that resource is or was full. */
  readonly otherNodes: NodeId[]
  readonly detail: string
  readonly remedy: Remedy['remedy']
  readonly advice: string
}

interface Remedy {
  readonly remedy: keyof typeof ADVICE
  /** The range that the advice is about. */
  readonly range?: ProjectedRange
}

const UPGRADES: Record<Resource, string> = { cpu: 'more CPU', link: 'faster links', disk: 'faster disks' }

const ADVICE = {
  relieving: () => 'placement is splitting or moving busy ranges; run cordillera wait balanced',
  paused: () => REASONS.paused,
  'placement-off': () => `${REASONS['placement-off']}; run cordillera settings set placementEnabled=true`,
  'splits-off': () => 'rangeSplitLoadPerSec keeps it from splitting; restore the default of that setting',
  'no-sample': () =>
    'wait until a busy range has found a split key; if it finds none, run cordillera range split RANGE',
  'one-hot-key': () => `${REASONS['one-hot-key']}; divide that key into several, or cache it if it is mostly read`,
  'moving-keys': () => REASONS['moving-keys'],
  'one-machine': (resource: Resource) =>
    `add a machine${resource === 'cpu' ? ', or use idle cores with --processes' : ''}: ${REASONS['one-machine']}`,
  'spread-clients': () => 'spread the clients over all nodes, because other nodes have CPU time to spare',
  'other-work': () => "its ranges serve few requests; look for the node's other work, such as forwarding for clients",
  'add-nodes': (resource: Resource) => `add nodes, or give them ${UPGRADES[resource]}: no split or move would help`,
  none: () => 'nothing, because the load has ended',
}

/** Runs {@link bottleneckSteps} without a pause. */
export function reportBottleneck(picture: ClusterPicture): BottleneckReport | null {
  const steps = bottleneckSteps(picture)
  for (let step = steps.next(); ; step = steps.next()) if (step.done) return step.value
}

/** Costs a round of the rules if there is a bottleneck, so it yields often. */
export function* bottleneckSteps(picture: ClusterPicture): Generator<void, BottleneckReport | null> {
  // The caller has just made the picture.
  yield
  const cluster = new Projection({ ...unhindered(picture), underWay: [] })
  yield
  // A start or a backup keeps a CPU busy too. That limits nothing while there are hardly any
  // requests.
  const among = RESOURCES.filter((resource) => resource !== 'cpu' || !isQuiet(cluster, cluster.ranges))
  const bottleneck = findBottleneck(picture.nodes, among)
  if (bottleneck === undefined) return null
  const { nodeId, resource, utilization } = bottleneck
  const isFull = utilization >= FULL_UTILIZATION[resource]
  const otherNodes = bottlenecksOf(picture.nodes)
    .filter((other) => other.resource === resource && other.nodeId !== nodeId)
    .map((other) => other.nodeId)
  const hasEnded = !isFull && isQuiet(cluster, cluster.ranges)
  const { remedy, range }: Remedy = hasEnded
    ? { remedy: 'none' }
    : ((yield* remedyOfPlacement(picture, cluster)) ?? remedyAtRest(cluster, cluster.node(nodeId)!))
  const condition = !isFull && remedy === 'add-nodes' ? 'if requests are still slow, ' : ''
  const subject = range === undefined ? '' : `range ${range.rangeId} causes most of the load on node ${nodeId}, and `
  // Placement counts all nodes as equally fast, so one slow node sets the pace of all.
  const isAlone = remedy === 'add-nodes' && resource !== 'cpu' && otherNodes.length === 0
  const suspicion = isAlone ? `; if the ${resource} of node ${nodeId} is slower than the others, replace it first` : ''
  const advice = condition + subject + ADVICE[remedy](resource) + suspicion
  return { ...bottleneck, isFull, otherNodes, detail: describeFullness(bottleneck), remedy, advice }
}

/** The ranges that the rules would split for load, or will once their leaders have found a key. */
export function dueLoadSplits(picture: ClusterPicture): ProjectedRange[] {
  if (findBottleneck(picture.nodes) === undefined) return []
  const cluster = new Projection({ ...unhindered(picture), underWay: [] })
  return cluster.ranges.filter((range) => isAboutToSplit(cluster, range))
}

function isAboutToSplit(cluster: Projection, range: ProjectedRange): boolean {
  const choice = chooseLoadSplit(cluster, range)
  return typeof choice !== 'string' || choice === 'no-sample' || choice === 'load-is-moving'
}

/** Undefined if the rules have nothing left to do for a busy range. */
function* remedyOfPlacement(picture: ClusterPicture, cluster: Projection): Generator<void, Remedy | undefined> {
  const { settings, underWay } = picture
  const round = new DecisionRound(unhindered(picture))
  yield* round.steps()
  const decided = round.decisions.map(({ operator }) => operator)
  const hasWork = [...underWay, ...decided].some(
    ({ kind, rangeId }) => kind !== 'merge' && (cluster.range(rangeId)?.load ?? 0) > 0,
  )
  if (!hasWork) return undefined
  return { remedy: !settings.placementEnabled ? 'placement-off' : settings.pausedForMs > 0 ? 'paused' : 'relieving' }
}

/** Goes by the reason why the node's busiest range does not split. */
function remedyAtRest(cluster: Projection, node: ProjectedNode): Remedy {
  if (isQuiet(cluster, node.held)) return { remedy: 'other-work' }
  if (cluster.nodes.every((other) => other.isLeaving || cluster.shareHost(other, node)))
    return { remedy: 'one-machine' }
  const loadHere = ({ leader, load, followerLoad }: ProjectedRange): number => (leader === node ? load : followerLoad)
  const range = node.held.reduce((most, next) => (loadHere(next) > loadHere(most) ? next : most))
  const choice = chooseLoadSplit(cluster, range)
  if (loadHere(range) > node.load / 2) {
    // No number of nodes helps a range that cannot split, whatever else the rules have against it.
    const sampled = range.picture.loadSplit?.kind
    if (sampled === 'one-hot-key' || sampled === 'moving-keys') return { remedy: sampled, range }
    if (choice === 'below-limits') return { remedy: 'splits-off', range }
  }
  if (choice === 'no-sample') return { remedy: 'no-sample' }
  if (choice === 'leader-is-gateway' || choice === 'load-is-even') return { remedy: 'spread-clients' }
  if (typeof choice !== 'string' || verdictOf(choice) === 'wait') return { remedy: 'relieving' }
  // The status would otherwise wait for a split, and also say that no split would help.
  return { remedy: cluster.ranges.some((other) => isAboutToSplit(cluster, other)) ? 'no-sample' : 'add-nodes' }
}

function unhindered(picture: ClusterPicture): ClusterPicture {
  return { ...picture, settings: { ...picture.settings, ...UNHINDERED } }
}

function isQuiet({ picture }: Projection, ranges: readonly ProjectedRange[]): boolean {
  return ranges.reduce((sum, { activity }) => sum + activity, 0) <= picture.settings.balanceLoadMinPerSec
}
