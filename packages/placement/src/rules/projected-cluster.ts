import { assert, type NodeId, type RangeId } from '@cordillera/base'
import { type ReplicaDescriptor, SYSTEM_RANGE_ID } from '@cordillera/ranges'
import { BalanceTargets } from './balance-targets.js'
import { bottleneckResources } from './bottleneck.js'
import { type ClusterState, diskBytesOf, type ReportedNode, type ReportedRange, weightOf } from './cluster-state.js'
import { effectiveReplicas, systemReplicas } from './initial-placement.js'
import { bestRank, type LeaderPreference, rankOf, tryParsePreference } from './leader-preference.js'
import { pairDiversity } from './locality.js'
import { countMachines, isSameHost, machineOf, type OnMachine } from './machines.js'
import { MergeLoadHeadroom } from './merge-load-headroom.js'
import { isDead, isTrusted } from './node-liveness.js'
import type { Operator } from './operator.js'
import {
  activityOf,
  addUsage,
  followerUsage,
  IDLE,
  leaderUsage,
  loadOf,
  NO_USAGE,
  oracleUsage,
  type Resource,
  type Usage,
  type UsageWeights,
  type Utilization,
  weigh,
  weightsOf,
} from './resources.js'
import { findOverworked } from './slow-disks.js'
import { ROUNDING } from './tolerance-band.js'

export interface ProjectedNode {
  readonly nodeId: NodeId
  readonly machine: NodeId
  /** The index in `nodes`, or -1 if the node is not in the cluster state. */
  readonly at: number
  readonly isUp: boolean
  readonly isDead: boolean
  readonly isLeaving: boolean
  /** True if the node may be given replicas. */
  readonly receives: boolean
  /** It receives, and has been up for long enough to be given load. */
  readonly isTrusted: boolean
  /** Its place in the setting `leadersIn`; lower is better. See `rankOf`. */
  readonly rank: number
  /** It is trusted, and no trusted node has a better rank. */
  mayLead: boolean
  /** An unhealthy node that `receives` still declines some leaderships. See `wouldDecline`. */
  readonly isUnhealthy: boolean
  readonly utilization: Utilization
  readonly bottlenecks: readonly Resource[]
  /** Its weight, divided by the mean weight of the nodes that may lead. */
  size: number
  replicas: number
  diskBytes: number
  leaders: number
  /** The usage of its leaders and followers divided by its `size`, and the largest part of that. */
  usage: Usage
  load: number
  /** Includes ranges that are moving away. Check `range.members`. */
  readonly held: ProjectedRange[]
  readonly sending: SnapshotTraffic
  readonly receiving: SnapshotTraffic
  transfersFrom: number
  transfersTo: number
}

/** Snapshots in progress. */
export interface SnapshotTraffic {
  moves: number
  bytes: number
}

/** `decided`: got an operator in this round. `local-repair`: has two replicas on one node. */
export type RangeChangeStatus = 'free' | 'under-way' | 'decided' | 'joint' | 'local-repair'

export interface ProjectedRange {
  readonly reported: ReportedRange
  readonly rangeId: RangeId
  /** The index in `ranges`. */
  readonly at: number
  /** Reads and writes per second. */
  readonly requests: number
  /** Like `requests`, but a large one counts as several. */
  readonly activity: number
  readonly diskBytes: number
  /** The weighted usage of its leader, and of each other replica. */
  readonly asLeader: Usage
  readonly asFollower: Usage
  /** The loads of those two. */
  readonly load: number
  readonly followerLoad: number
  status: RangeChangeStatus
  voters: readonly ProjectedNode[]
  /** Nodes with any replica, learners included. */
  members: readonly ProjectedNode[]
  leader: ProjectedNode | undefined
  /** The neighbour that it is about to merge with. */
  partner: ProjectedRange | undefined
}

/**
 * The cluster as it will be once all running operators have finished. A round applies each of its
 * decisions here at once, so that later decisions do not overshoot.
 */
export class ProjectedCluster {
  readonly state: ClusterState
  readonly nodes: readonly ProjectedNode[]
  readonly receivers: readonly ProjectedNode[]
  readonly trusted: readonly ProjectedNode[]
  readonly leading: readonly ProjectedNode[]
  readonly preference: LeaderPreference
  /** The best rank of any node that is not leaving, even if it is down. */
  readonly firstRank: number
  readonly ranges: readonly ProjectedRange[]
  readonly balanceTargets: BalanceTargets
  /** The resources that are a bottleneck on some node. */
  readonly bottlenecks: readonly Resource[]
  /**
   * The resources that load is measured in: the bottlenecks, or else the last ones, or else CPU
   * time.
   */
  readonly loadResources: readonly Resource[]
  /** The target number of voters for data ranges. */
  readonly replicas: number
  /** Counts nodes that are still decommissioning, so that ranges do not shrink as they leave. */
  readonly replicasMax: number
  /** The sizes of the nodes that may lead, largest first. */
  readonly sizes: readonly number[]
  /** The sum of the sizes of the trusted nodes, or 1 if no node is trusted. */
  readonly trustedSize: number
  /** The load of each node that may lead, if all load were spread as weights and `leadersIn` ask. */
  readonly meanLoad: number
  /** True if the leaderships alone give the preferred nodes more than an even share of all load. */
  readonly areLeadersCrowded: boolean
  /** The activity of all ranges, divided by the nodes that may lead. */
  readonly meanActivity: number
  readonly #systemReplicas: number
  splits = 0
  readonly #nodeById = new Map<NodeId, ProjectedNode>()
  readonly #rangeById = new Map<RangeId, ProjectedRange>()
  readonly #distances: Float64Array
  readonly #bestDiversity = new Map<number, number>()
  #headroom: MergeLoadHeadroom | undefined

  constructor(state: ClusterState) {
    this.state = state
    const overworked = findOverworked(state)
    this.preference = tryParsePreference(state.settings.leadersIn) ?? []
    const nodes = state.nodes.map((node, at) =>
      projectNode(state, node, at, overworked.has(node.nodeId), rankOf(this.preference, node.locality)),
    )
    for (const node of nodes) this.#nodeById.set(node.nodeId, node)
    this.nodes = nodes
    this.#distances = distancesBetween(state.nodes)
    this.receivers = nodes.filter((node) => node.receives)
    this.trusted = nodes.filter((node) => node.isTrusted)
    const leadingRank = bestRank(this.trusted)
    this.leading = this.trusted.filter(({ rank }) => rank === leadingRank)
    for (const node of this.leading) node.mayLead = true
    this.firstRank = bestRank(nodes.filter((node) => !node.isLeaving))
    const weightAt = ({ at }: ProjectedNode): number => weightOf(state.nodes[at])
    const meanWeight = this.leading.reduce((sum, node) => sum + weightAt(node), 0) / this.leading.length || 1
    for (const node of nodes) node.size = weightAt(node) / meanWeight
    this.sizes = this.leading.map(({ size }) => size).sort((a, b) => b - a)
    this.trustedSize = this.trusted.reduce((sum, { size }) => sum + size, 0) || 1
    const { replicas } = state.settings
    const registered = countMachines(state.nodes.filter(({ membership }) => membership !== 'decommissioned'))
    const staying = countMachines(nodes.filter((node) => !node.isLeaving))
    const living = countMachines(nodes.filter((node) => !node.isLeaving && !node.isDead))
    this.replicas = effectiveReplicas(replicas, staying)
    this.replicasMax = effectiveReplicas(replicas, registered)
    this.#systemReplicas = Math.max(this.replicas, systemReplicas(replicas, { staying, living }))
    this.bottlenecks = bottleneckResources(state.nodes)
    this.loadResources = [this.bottlenecks, state.lastBottlenecks].find((bottlenecks) => bottlenecks?.length) ?? ['cpu']
    const weights = this.#weigh()
    this.ranges = state.ranges.map((range, at) => this.#place(range, at, weights))
    this.balanceTargets = new BalanceTargets(state, nodes)
    for (const operator of state.underWay) this.apply(operator, 'under-way')
    this.meanActivity = this.ranges.reduce((sum, { activity }) => sum + activity, 0) / Math.max(1, this.leading.length)
    const evenLoad =
      loadOf(nodes.reduce((sum, { usage, size }) => addUsage(sum, usage, size), NO_USAGE)) / this.trustedSize
    const ledLoad = this.areLeadersConfined
      ? loadOf(this.ranges.reduce((sum, { asLeader }) => addUsage(sum, asLeader), NO_USAGE)) / this.leading.length
      : 0
    // The two are equal if a third of the nodes lead and only writes count. Rounding must not decide.
    this.areLeadersCrowded = ledLoad > evenLoad * (1 + ROUNDING)
    this.meanLoad = Math.max(evenLoad, ledLoad)
  }

  /** True if `leadersIn` keeps some trusted node from leading. */
  get areLeadersConfined(): boolean {
    return this.leading.length < this.trusted.length
  }

  /** Built on first use, because few rounds find busy neighbours that could merge. */
  get headroom(): MergeLoadHeadroom {
    this.#headroom ??= new MergeLoadHeadroom(this.state)
    return this.#headroom
  }

  replicasOf(range: ProjectedRange): number {
    return range.rangeId === SYSTEM_RANGE_ID ? this.#systemReplicas : this.replicas
  }

  /** With more voters than this, the range loses one. */
  replicasMaxOf(range: ProjectedRange): number {
    return range.rangeId === SYSTEM_RANGE_ID ? Math.max(this.#systemReplicas, this.replicasMax) : this.replicasMax
  }

  node(nodeId: NodeId): ProjectedNode | undefined {
    return this.#nodeById.get(nodeId)
  }

  range(rangeId: RangeId): ProjectedRange | undefined {
    return this.#rangeById.get(rangeId)
  }

  /** Nodes that are not in the cluster state count as close to all others. */
  distance(a: ProjectedNode, b: ProjectedNode): number {
    return a.at < 0 || b.at < 0 ? 0 : this.#distances[a.at * this.nodes.length + b.at]!
  }

  shareHost(a: ProjectedNode, b: ProjectedNode): boolean {
    const { nodes } = this.state
    return a.at >= 0 && b.at >= 0 && isSameHost(nodes[a.at]!, nodes[b.at]!)
  }

  distanceTo(node: ProjectedNode, others: readonly ProjectedNode[], except?: ProjectedNode): number {
    let sum = 0
    for (const other of others) if (other !== except) sum += this.distance(node, other)
    return sum
  }

  /** The change in diversity if the range's voter on `from` moves to `to`. */
  diversityGain({ voters }: ProjectedRange, from: ProjectedNode, to: ProjectedNode): number {
    if (from.at >= 0 && to.at >= 0 && this.distance(from, to) === 0) return 0
    let gain = 0
    for (const other of voters) if (other !== from) gain += this.distance(to, other) - this.distance(from, other)
    return gain
  }

  diversity(places: readonly ProjectedNode[]): number {
    let sum = 0
    for (const place of places) sum += this.distanceTo(place, places)
    return sum / 2
  }

  /** The diversity that a greedy choice of this many nodes achieves. */
  bestDiversity(replicas: number): number {
    let best = this.#bestDiversity.get(replicas)
    if (best === undefined) {
      const chosen: ProjectedNode[] = []
      while (chosen.length < Math.min(replicas, countMachines(this.receivers))) {
        const rest = this.receivers.filter((node) => chosen.every(({ machine }) => machine !== node.machine))
        chosen.push(rest.reduce((a, b) => (this.distanceTo(b, chosen) > this.distanceTo(a, chosen) ? b : a)))
      }
      best = this.diversity(chosen)
      this.#bestDiversity.set(replicas, best)
    }
    return best
  }

  #weigh(): UsageWeights {
    const { ranges, settings } = this.state
    const followers = this.replicas - 1
    let total = NO_USAGE
    for (const range of ranges)
      total = addUsage(addUsage(total, leaderUsage(range, followers)), followerUsage(range), followers)
    const mean = addUsage(NO_USAGE, total, 1 / Math.max(1, this.trusted.length))
    return weightsOf(this.loadResources, mean, Math.max(1, settings.balanceLoadMinPerSec))
  }

  #place(reported: ReportedRange, at: number, weights: UsageWeights): ProjectedRange {
    const { descriptor, leader, readsPerSec, writesPerSec } = reported
    const { rangeId, replicas } = descriptor
    const status = statusOf(replicas)
    const isPlain = replicas.every(({ type }) => type === 'voter')
    const members = this.#nodesOf(isPlain ? replicas : replicas.filter(({ type }) => type !== 'outgoing'))
    const oracle = rangeId === SYSTEM_RANGE_ID ? oracleUsage(this.state.ranges, members.length) : NO_USAGE
    // A learner takes the place of another follower soon, so it does not count.
    const asLeader = weigh(addUsage(leaderUsage(reported, this.replicas - 1), oracle), weights)
    // Eager splits are there to spread leaders. With followers, writes would look even already.
    const asFollower = this.state.settings.rangeSplitEagerly ? NO_USAGE : weigh(followerUsage(reported), weights)
    const range: ProjectedRange = {
      reported,
      rangeId,
      at,
      requests: readsPerSec + writesPerSec,
      activity: activityOf(reported),
      diskBytes: diskBytesOf(reported),
      asLeader,
      asFollower,
      load: loadOf(asLeader),
      followerLoad: loadOf(asFollower),
      status,
      voters: isPlain ? members : this.#nodesOf(replicas.filter(({ type }) => type === 'voter' || type === 'incoming')),
      members,
      leader: leader === 0 ? undefined : this.#nodeOrUnknown(leader),
      partner: undefined,
    }
    assert(!this.#rangeById.has(rangeId), 'a range is in the cluster state once')
    this.#rangeById.set(rangeId, range)
    for (const member of range.members) {
      hold(member, range, 1)
      member.held.push(range)
    }
    if (range.leader !== undefined) this.#lead(range.leader, range, 1)
    return range
  }

  #nodesOf(replicas: readonly ReplicaDescriptor[]): readonly ProjectedNode[] {
    const nodes: ProjectedNode[] = []
    for (const { nodeId } of replicas) {
      const node = this.#nodeOrUnknown(nodeId)
      if (!nodes.includes(node)) nodes.push(node)
    }
    return nodes
  }

  /** A node may be too new for the cluster state. It counts as up, but receives nothing. */
  #nodeOrUnknown(nodeId: NodeId): ProjectedNode {
    const known = this.#nodeById.get(nodeId)
    if (known !== undefined) return known
    const status = {
      isUp: true,
      isDead: false,
      isLeaving: false,
      receives: false,
      isTrusted: false,
      isUnhealthy: false,
    }
    const unknown = newNode({ nodeId }, -1, {
      utilization: IDLE,
      bottlenecks: [],
      rank: this.preference.length,
      ...status,
    })
    this.#nodeById.set(nodeId, unknown)
    return unknown
  }

  #lead(node: ProjectedNode, range: ProjectedRange, sign: 1 | -1): void {
    node.leaders += sign
    use(node, leadershipUsage(range), sign)
  }

  apply(operator: Operator, status: 'under-way' | 'decided'): void {
    const range = this.#rangeById.get(operator.rangeId)
    if (range === undefined) return
    range.status = status
    switch (operator.kind) {
      case 'split':
        this.splits++
        break
      case 'merge': {
        const right = this.#rangeById.get(operator.rightId)
        if (right !== undefined) right.status = status
        break
      }
      case 'add-replica':
        this.#send(range, operator.to)
        this.#addVoter(range, operator.to)
        break
      case 'remove-replica':
        this.#dropMember(range, operator.from)
        break
      case 'replace-replica':
        this.#send(range, operator.to)
        this.#dropMember(range, operator.from)
        this.#addVoter(range, operator.to)
        if (operator.leads) this.#transfer(range, operator.to)
        break
      case 'transfer-leader':
        this.#nodeOrUnknown(operator.from).transfersFrom++
        this.#nodeOrUnknown(operator.to).transfersTo++
        this.#transfer(range, operator.to)
    }
  }

  #send({ rangeId, leader, reported }: ProjectedRange, to: NodeId): void {
    if (this.state.copied?.has(rangeId)) return
    for (const traffic of [leader?.sending, this.#nodeOrUnknown(to).receiving]) {
      if (traffic === undefined) continue
      traffic.moves++
      traffic.bytes += reported.bytes
    }
  }

  #addVoter(range: ProjectedRange, nodeId: NodeId): void {
    const node = this.#nodeOrUnknown(nodeId)
    if (!range.voters.includes(node)) range.voters = [...range.voters, node]
    if (range.members.includes(node)) return
    range.members = [...range.members, node]
    hold(node, range, 1)
    node.held.push(range)
  }

  #dropMember(range: ProjectedRange, nodeId: NodeId): void {
    const node = this.#nodeOrUnknown(nodeId)
    range.voters = range.voters.filter((voter) => voter !== node)
    if (!range.members.includes(node)) return
    range.members = range.members.filter((member) => member !== node)
    hold(node, range, -1)
  }

  #transfer(range: ProjectedRange, to: NodeId): void {
    if (range.leader !== undefined) this.#lead(range.leader, range, -1)
    range.leader = this.#nodeOrUnknown(to)
    this.#lead(range.leader, range, 1)
  }
}

/** The usage that a transfer moves. Both nodes keep their replicas. */
export function leadershipUsage({ asLeader, asFollower }: ProjectedRange): Usage {
  return addUsage(asLeader, asFollower, -1)
}

/** The usage that the node would have with this work added, or with it taken away. */
export function usageWith({ usage, size }: ProjectedNode, work: Usage, sign: 1 | -1 = 1): Usage {
  return addUsage(usage, work, sign / size)
}

/** Counts a replica of the range on the node, or no longer counts it. */
function hold(node: ProjectedNode, range: ProjectedRange, sign: 1 | -1): void {
  node.replicas += sign
  node.diskBytes += sign * range.diskBytes
  use(node, range.asFollower, sign)
}

function use(node: ProjectedNode, usage: Usage, sign: 1 | -1): void {
  node.usage = usageWith(node, usage, sign)
  node.load = loadOf(node.usage)
}

function projectNode(
  state: ClusterState,
  node: ReportedNode,
  at: number,
  isOverworked: boolean,
  rank: number,
): ProjectedNode {
  const { membership, liveness, isUnhealthy } = node
  const isUp = liveness.kind === 'up'
  const receives = isUp && (!isUnhealthy || isOverworked) && membership === 'member'
  return newNode(node, at, {
    isUp,
    isDead: isDead(liveness, state.nowMs, state.settings.deadAfterMs),
    isLeaving: membership === 'decommissioning' || membership === 'decommissioned',
    receives,
    isTrusted: receives && isTrusted(liveness, state.nowMs, state.settings.leaderGraceMs),
    rank,
    isUnhealthy,
    utilization: node.utilization,
    bottlenecks: isUp ? node.bottlenecks : [],
  })
}

type NodeStatus = Pick<
  ProjectedNode,
  'isUp' | 'isDead' | 'isLeaving' | 'receives' | 'isTrusted' | 'rank' | 'isUnhealthy' | 'utilization' | 'bottlenecks'
>

function newNode(node: OnMachine, at: number, status: NodeStatus): ProjectedNode {
  return {
    nodeId: node.nodeId,
    machine: machineOf(node),
    at,
    ...status,
    size: 1,
    mayLead: false,
    replicas: 0,
    diskBytes: 0,
    leaders: 0,
    usage: NO_USAGE,
    load: 0,
    held: [],
    sending: { moves: 0, bytes: 0 },
    receiving: { moves: 0, bytes: 0 },
    transfersFrom: 0,
    transfersTo: 0,
  }
}

function statusOf(replicas: readonly ReplicaDescriptor[]): RangeChangeStatus {
  let isDouble = false
  for (const [at, { nodeId, type }] of replicas.entries()) {
    if (type === 'incoming' || type === 'outgoing') return 'joint'
    for (let before = 0; before < at; before++) if (replicas[before]!.nodeId === nodeId) isDouble = true
  }
  return isDouble ? 'local-repair' : 'free'
}

function distancesBetween(nodes: readonly ReportedNode[]): Float64Array {
  const distances = new Float64Array(nodes.length * nodes.length)
  for (const [i, a] of nodes.entries()) {
    for (const [j, b] of nodes.entries()) distances[i * nodes.length + j] = pairDiversity(a.locality, b.locality)
  }
  return distances
}
