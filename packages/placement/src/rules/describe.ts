import { listIds, mebibytes } from '@cordillera/base'
import { type Bottleneck, findBottleneck } from './bottleneck.js'
import { liveCount } from './candidates.js'
import { weightOf } from './cluster-state.js'
import { estimateSplitGain, isLimitedByBytes, ledLoad, SPLIT_COST } from './load-splits.js'
import type { ActionCode, RuleAction } from './operator.js'
import type { ProjectedCluster, ProjectedNode, ProjectedRange } from './projected-cluster.js'
import { BYTES_PER_REQUEST, FULL_UTILIZATION, type Resource, type Usage } from './resources.js'

const RESOURCE_NAMES: Record<Resource, string> = { cpu: 'CPU', link: 'network link', disk: 'disk' }
/** A "full" disk would mean one without space. */
const FULL_WORDS: Record<Resource, string> = { cpu: 'saturated', link: 'full', disk: 'saturated with writes' }
const USAGE_NAMES: Record<keyof Usage, string> = { cpu: 'CPU time', written: 'bytes written', sent: 'bytes sent' }

/** Says why an operator was chosen. Call it before the projection includes that operator. */
export function describeAction(cluster: ProjectedCluster, { code, operator }: RuleAction): string {
  const range = cluster.range(operator.rangeId)!
  const { rangeSplitBytes, rangeSplitEagerly } = cluster.state.settings
  switch (operator.kind) {
    case 'split':
      if (code !== 'size' && rangeSplitEagerly)
        return `serves ${rate(range.requests)}, more than one node's share, and rangeSplitEagerly is on`
      if (code !== 'size')
        return `${describeWork(range)}, and ${describeBottleneck(cluster, range)}; ${describeSplitGain(cluster, range)}`
      return `holds ${mebibytes(range.reported.bytes)}, more than the limit of ${mebibytes(rangeSplitBytes)}`
    case 'merge':
      return `range ${operator.rangeId} and range ${operator.rightId} are small, and one range can serve their requests`
    case 'add-replica':
      return `${describeReplicas(cluster, range)}: adding one on node ${operator.to}`
    case 'remove-replica':
      if (code === 'stray-learner') return `no operator needs the learner on node ${operator.from}`
      return `has ${range.voters.length} replicas and needs ${operator.votersLeft}: removing the one on node ${operator.from}`
    case 'replace-replica':
    case 'transfer-leader': {
      const to = cluster.node(operator.to)!
      const move = `moving from node ${operator.from} to node ${operator.to}`
      // The follower only makes room for the replica that relieves the leader.
      if (code === 'load' && operator.kind === 'replace-replica' && operator.leads)
        return `${compareUsage(cluster, range.leader!, to)}: ${move}, which then leads`
      return `${whyMoved(cluster, code, cluster.node(operator.from)!, to)}: ${move}`
    }
  }
}

export function describeSplitGain(cluster: ProjectedCluster, range: ProjectedRange): string {
  if (isLimitedByBytes(cluster, range)) return `it takes ${percent(range.load / cluster.meanLoad)} of a node's share`
  const { gain } = estimateSplitGain(cluster, ledLoad(cluster, range.leader!))
  return `an even load would allow ${percent(gain)} more requests, and smaller batches would cost ${percent(SPLIT_COST)}`
}

export function describeWork(range: ProjectedRange): string {
  return `serves ${describeRates(range)}`
}

/** Names the bytes only if they count for more than the requests. */
export function describeRates({ requests, activity }: ProjectedRange): string {
  return `${rate(requests)}${activity > requests ? ` with ${byteRate(activity)}` : ''}`
}

/** Names the resource that a split of the range would have to relieve. */
export function describeBottleneck(cluster: ProjectedCluster, range: ProjectedRange): string {
  const bottleneck = isLimitedByBytes(cluster, range)
    ? findBottleneck(cluster.state.nodes, ['link', 'disk'])
    : undefined
  const { nodeId, utilization } = range.leader!
  if (bottleneck === undefined) return `the CPU of node ${nodeId} is ${percent(utilization.cpu)} busy`
  return describeFullness(bottleneck)
}

export function describeFullness({ nodeId, resource, utilization }: Bottleneck): string {
  const full = FULL_WORDS[resource]
  const state = utilization >= FULL_UTILIZATION[resource] ? `is ${full}` : `was ${full} in the last minutes`
  return `the ${RESOURCE_NAMES[resource]} of node ${nodeId} ${state}`
}

/** Names the usage in which the nodes differ most. Their loads can be equal, if another is larger. */
function compareUsage(cluster: ProjectedCluster, from: ProjectedNode, to: ProjectedNode): string {
  const { nodes, trustedSize, sizes } = cluster
  const unit = sizes[0] === sizes.at(-1) ? '' : ' per unit of weight'
  const gap = (part: keyof Usage): number => from.usage[part] - to.usage[part]
  const parts = (['cpu', 'written', 'sent'] as const).filter((part) => from.usage[part] > 0)
  const part = parts.sort((a, b) => gap(b) - gap(a))[0] ?? 'cpu'
  const mean = nodes.reduce((sum, { usage, size }) => sum + size * usage[part], 0) / trustedSize
  const percentOfMean = ({ usage }: ProjectedNode): string => percent(usage[part] / (mean || 1))
  return `the replicas on node ${from.nodeId} take ${percentOfMean(from)} of the mean ${USAGE_NAMES[part]}${unit}, and those on node ${to.nodeId} take ${percentOfMean(to)}`
}

function whyMoved(cluster: ProjectedCluster, code: ActionCode, from: ProjectedNode, to: ProjectedNode): string {
  if (code === 'load') return compareUsage(cluster, from, to)
  const { state } = cluster
  const [giver, receiver] = [from, to].map(({ at }) => weightOf(state.nodes[at]))
  const weights = giver === receiver ? '' : `, with weights of ${giver} and ${receiver}`
  const reasons: Partial<Record<ActionCode, string>> = {
    exchange: `node ${to.nodeId} gives up a busier range, and takes this one in return`,
    'dead-node':
      state.nodes[from.at]?.liveness.writtenOff === 'lost'
        ? `node ${from.nodeId} was given up in a recovery`
        : `node ${from.nodeId} has been unreachable for more than ${state.settings.deadAfterMs / 1000} s`,
    decommission: `node ${from.nodeId} is being decommissioned`,
    drain: `node ${from.nodeId} is draining`,
    'preferred-locality': `leadersIn is "${state.settings.leadersIn}", which prefers node ${to.nodeId} as the leader`,
    'failure-domain': 'the replicas can be spread more widely over failure domains',
    'align-for-merge': 'a merge needs the replicas on the same nodes as the left neighbour',
    'disk-space': `the disk of node ${from.nodeId} is filling up, and that of node ${to.nodeId} has more room`,
    'data-size': `node ${from.nodeId} holds ${mebibytes(from.diskBytes)} and node ${to.nodeId} holds ${mebibytes(to.diskBytes)}${weights}`,
    'replica-count': `node ${from.nodeId} holds ${from.replicas} replicas and node ${to.nodeId} holds ${to.replicas}${weights}`,
    'leader-count': `node ${from.nodeId} leads ${from.leaders} ranges and node ${to.nodeId} leads ${to.leaders}${weights}`,
  }
  return reasons[code] ?? code
}

export function listRanges(ranges: readonly Pick<ProjectedRange, 'rangeId'>[]): string {
  const ids = ranges.map(({ rangeId }) => rangeId)
  return listIds('range', ids)
}

export function describeReplicas(cluster: ProjectedCluster, range: ProjectedRange): string {
  const wanted = cluster.replicasOf(range)
  const why = wanted > cluster.replicas ? ', so that the system range survives more lost nodes' : ''
  return `has ${liveCount(range.voters)} of ${wanted} replicas${why}`
}

export function percent(fraction: number): string {
  return `${Math.max(0, Math.floor(fraction * 100 + 1e-9))} %`
}

export function byteRate(activity: number): string {
  return `${Math.round((activity * BYTES_PER_REQUEST) / 1_000)} kB/s`
}

export function rate(perSec: number): string {
  const rounded = Math.round(perSec)
  return `${rounded} ${rounded === 1 ? 'request' : 'requests'}/s`
}
