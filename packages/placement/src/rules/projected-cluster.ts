import { assert, type NodeId, type RangeId } from '@cordillera/base'
import { type ReplicaPlace, SYSTEM_RANGE_ID } from '@cordillera/ranges'
import { BalanceTargets } from './balance-targets.js'
import { limitsOf } from './bottleneck.js'
import { type ClusterPicture, diskBytesOf, type NodePicture, type RangePicture, weightOf } from './cluster-picture.js'
import { isDead, isTrusted } from './contact.js'
import { effectiveReplicas, systemReplicas } from './initial-placement.js'
import { bestRank, type LeaderPreference, rankOf, tryParsePreference } from './leader-preference.js'
import { pairDiversity } from './locality.js'
import { countMachines, isSameHost, machineOf, type OnMachine } from './machines.js'
import { MergeLoadHeadroom } from './merge-load-headroom.js'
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
  /** The index in `nodes`, or -1 if the node is not in the picture. */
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
  readonly limits: readonly Resource[]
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
export type RangeState = 'free' | 'under-way' | 'decided' | 'joint' | 'local-repair'

export interface ProjectedRange {
  readonly picture: RangePicture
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
  state: RangeState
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
  readonly picture: ClusterPicture
  readonly nodes: readonly ProjectedNode[]
  readonly receivers: readonly ProjectedNode[]
  readonly trusted: readonly ProjectedNode[]
  readonly leading: readonly ProjectedNode[]
  readonly preference: LeaderPreference
  /** The best rank of any node that is not leaving, even if it is down. */
  readonly firstRank: number
  readonly ranges: readonly ProjectedRange[]
  readonly shares: BalanceTargets
  /** The resources that are a limit on some node. */
  readonly limits: readonly Resource[]
  /** The resources that load is measured in: the limits, or else the last ones, or else CPU time. */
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

  constructor(picture: ClusterPicture) {
    this.picture = picture
    const overworked = findOverworked(picture)
    this.preference = tryParsePreference(picture.settings.leadersIn) ?? []
    const nodes = picture.nodes.map((node, at) =>
      projectNode(picture, node, at, overworked.has(node.nodeId), rankOf(this.preference, node.locality)),
    )
    for (const node of nodes) this.#nodeById.set(node.nodeId, node)
    this.nodes = nodes
    this.#distances = distancesBetween(picture.nodes)
    this.receivers = nodes.filter((node) => node.receives)
    this.trusted = nodes.filter((node) => node.isTrusted)
    const leadingRank = bestRank(this.trusted)
    this.leading = this.trusted.filter(({ rank }) => rank === leadingRank)
    for (const node of this.leading) node.mayLead = true
    this.firstRank = bestRank(nodes.filter((node) => !node.isLeaving))
    const weightAt = ({ at }: ProjectedNode): number => weightOf(picture.nodes[at])
    const meanWeight = this.leading.reduce((sum, node) => sum + weightAt(node), 0) / this.leading.length || 1
    for (const node of nodes) node.size = weightAt(node) / meanWeight
    this.sizes = this.leading.map(({ size }) => size).sort((a, b) => b - a)
    this.trustedSize = this.trusted.reduce((sum, { size }) => sum + size, 0) || 1
    const { replicas } = picture.settings
    const registered = countMachines(picture.nodes.filter(({ membership }) => membership !== 'decommissioned'))
    const staying = countMachines(nodes.filter((node) => !node.isLeaving))
    const living = countMachines(nodes.filter((node) => !node.isLeaving && !node.isDead))
    this.replicas = effectiveReplicas(replicas, staying)
    this.replicasMax = effectiveReplicas(replicas, registered)
    this.#systemReplicas = Math.max(this.replicas, systemReplicas(replicas, { staying, living }))
    this.limits = limitsOf(picture.nodes)
    this.loadResources = [this.limits, picture.lastLimits].find((limits) => limits?.length) ?? ['cpu']
    const weights = this.#weigh()
    this.ranges = picture.ranges.map((range, at) => this.#place(range, at, weights))
    this.shares = new BalanceTargets(picture, nodes)
    for (const operator of picture.underWay) this.apply(operator, 'under-way')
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
    this.#headroom ??= new MergeLoadHeadroom(this.picture)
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

  /** Nodes that are not in the picture count as close to all others. */
  distance(a: ProjectedNode, b: ProjectedNode): number {
    return a.at < 0 || b.at < 0 ? 0 : this.#distances[a.at * this.nodes.length + b.at]!
  }

  shareHost(a: ProjectedNode, b: ProjectedNode): boolean {
    const { nodes } = this.picture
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
    const { ranges, settings } = this.picture
    const followers = this.replicas - 1
    let total = NO_USAGE
    for (const range of ranges)
      total = addUsage(addUsage(total, leaderUsage(range, followers)), followerUsage(range), followers)
    const mean = addUsage(NO_USAGE, total, 1 / Math.max(1, this.trusted.length))
    return weightsOf(this.loadResources, mean, Math.max(1, settings.balanceLoadMinPerSec))
  }

  #place(picture: RangePicture, at: number, weights: UsageWeights): ProjectedRange {
    const { descriptor, leader, readsPerSec, writesPerSec } = picture
    const { rangeId, replicas } = descriptor
    const state = stateOf(replicas)
    const isPlain = replicas.every(({ type }) => type === 'voter')
    const members = this.#nodesOf(isPlain ? replicas : replicas.filter(({ type }) => type !== 'outgoing'))
    const oracle = rangeId === SYSTEM_RANGE_ID ? oracleUsage(this.picture.ranges, members.length) : NO_USAGE
    // A learner takes the place of another follower soon, so it does not count.
    const asLeader = weigh(addUsage(leaderUsage(picture, this.replicas - 1), oracle), weights)
    // Eager splits are there to spread leaders. With followers, writes would look even already.
    const asFollower = this.picture.settings.rangeSplitEagerly ? NO_USAGE : weigh(followerUsage(picture), weights)
    const range: ProjectedRange = {
      picture,
      rangeId,
      at,
      requests: readsPerSec + writesPerSec,
      activity: activityOf(picture),
      diskBytes: diskBytesOf(picture),
      asLeader,
      asFollower,
      load: loadOf(asLeader),
      followerLoad: loadOf(asFollower),
      state,
      voters: isPlain ? members : this.#nodesOf(replicas.filter(({ type }) => type === 'voter' || type === 'incoming')),
      members,
      leader: leader === 0 ? undefined : this.#nodeOrUnknown(leader),
      partner: undefined,
    }
    assert(!this.#rangeById.has(rangeId), 'a range is in the picture once')
    this.#rangeById.set(rangeId, range)
    for (const member of range.members) {
      hold(member, range, 1)
      member.held.push(range)
    }
    if (range.leader !== undefined) this.#lead(range.leader, range, 1)
    return range
  }

  #nodesOf(places: readonly ReplicaPlace[]): readonly ProjectedNode[] {
    const nodes: ProjectedNode[] = []
    for (const { nodeId } of places) {
      const node = this.#nodeOrUnknown(nodeId)
      if (!nodes.includes(node)) nodes.push(node)
    }
    return nodes
  }

  /** A node may be too new for the picture. It counts as up, but receives nothing. */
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
    const unknown = newNode({ nodeId }, -1, { utilization: IDLE, limits: [], rank: this.preference.length, ...status })
    this.#nodeById.set(nodeId, unknown)
    return unknown
  }

  #lead(node: ProjectedNode, range: ProjectedRange, sign: 1 | -1): void {
    node.leaders += sign
    use(node, leadershipUsage(range), sign)
  }

  apply(operator: Operator, state: 'under-way' | 'decided'): void {
    const range = this.#rangeById.get(operator.rangeId)
    if (range === undefined) return
    range.state = state
    switch (operator.kind) {
      case 'split':
        this.splits++
        break
      case 'merge': {
        const right = this.#rangeById.get(operator.rightId)
        if (right !== undefined) right.state = state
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

  #send({ rangeId, leader, picture }: ProjectedRange, to: NodeId): void {
    if (this.picture.copied?.has(rangeId)) return
    for (const traffic of [leader?.sending, this.#nodeOrUnknown(to).receiving]) {
      if (traffic === undefined) continue
      traffic.moves++
      traffic.bytes += picture.bytes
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
  picture: ClusterPicture,
  node: NodePicture,
  at: number,
  isOverworked: boolean,
  rank: number,
): ProjectedNode {
  const { membership, contact, isUnhealthy } = node
  const isUp = contact.kind === 'up'
  const receives = isUp && (!isUnhealthy || isOverworked) && membership === 'member'
  return newNode(node, at, {
    isUp,
    isDead: isDead(contact, picture.nowMs, picture.settings.deadAfterMs),
    isLeaving: membership === 'decommissioning' || membership === 'decommissioned',
    receives,
    isTrusted: receives && isTrusted(contact, picture.nowMs, picture.settings.leaderGraceMs),
    rank,
    isUnhealthy,
    utilization: node.utilization,
    limits: isUp ? node.limits : [],
  })
}

type NodeStatus = Pick<
  ProjectedNode,
  'isUp' | 'isDead' | 'isLeaving' | 'receives' | 'isTrusted' | 'rank' | 'isUnhealthy' | 'utilization' | 'limits'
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

function stateOf(replicas: readonly ReplicaPlace[]): RangeState {
  let isDouble = false
  for (const [at, { nodeId, type }] of replicas.entries()) {
    if (type === 'incoming' || type === 'outgoing') return 'joint'
    for (let before = 0; before < at; before++) if (replicas[before]!.nodeId === nodeId) isDouble = true
  }
  return isDouble ? 'local-repair' : 'free'
}

function distancesBetween(nodes: readonly NodePicture[]): Float64Array {
  const distances = new Float64Array(nodes.length * nodes.length)
  for (const [i, a] of nodes.entries()) {
    for (const [j, b] of nodes.entries()) distances[i * nodes.length + j] = pairDiversity(a.locality, b.locality)
  }
  return distances
}
