import type { NodeId, RangeId } from '@cordillera/base'
import { type Descriptor, type ReplicaDescriptor, SYSTEM_RANGE_ID } from '@cordillera/ranges'
import { BottleneckDetector, LASTING_SECONDS, PEAK_MINUTES } from '../bottleneck-detector.js'
import type { ClusterState, Membership, PlacementSettings, ReportedNode, ReportedRange } from '../cluster-state.js'
import { decide } from '../decide.js'
import { parseLocality } from '../locality.js'
import { machineOf } from '../machines.js'
import { MergeColocationTracker } from '../merge-colocation-tracker.js'
import { NodeCapacityEstimator } from '../node-capacity-estimator.js'
import { type NodeLiveness, nextLiveness } from '../node-liveness.js'
import type { Decision, Operator } from '../operator.js'
import { RangeLoadSmoother } from '../range-load-smoother.js'
import { afterMove } from '../rebalance-forecast.js'
import {
  activityOf,
  addRates,
  addUsage,
  BYTES_PER_REQUEST,
  followerUsage,
  IDLE,
  leaderUsage,
  NO_USAGE,
  oracleUsage,
  type RequestRates,
  type Resource,
  scaleRates,
  type Utilization,
} from '../resources.js'
import { defaultPlacementSettings } from './small-cluster.js'
import { cutWithin, type KeyInterval, ratesOf, ratesWithin, type Stream, sampleWithin } from './traffic.js'

export interface VirtualNode {
  readonly nodeId: NodeId
  readonly locality: string
  machine?: NodeId
  weight?: number
  membership: Membership
  liveness: NodeLiveness
  readonly isUp: boolean
  /** Unlimited if absent. Nodes may share one, and siblings share that of their first node. */
  disk?: VirtualDisk
  /** Replaces the cluster's capacity. */
  capacity?: Capacity
  /** Another program fills this resource, whatever the requests need. */
  hiccup?: Resource | undefined
  /** Set by {@link ClusterModel.serve} and {@link ClusterModel.saturate}. */
  utilization: Utilization
  readonly detector: BottleneckDetector
}

export interface VirtualDisk {
  capacityBytes: number
  /** The files of other programs. */
  foreignBytes: number
}

/**
 * Per second: small reads for the CPU, and bytes for the disk and for each direction of the link.
 */
export type Capacity = Readonly<Partial<Record<Resource, number>>>

export interface VirtualRange {
  descriptor: Descriptor
  leader: NodeId
  bytes: number
  /** Its bytes divided by the space that they take. */
  compression: number
  /** Requests per second. */
  load: number
  /** The fractions of reads, writes and bytes in its load. Defaults to the mix of the cluster. */
  mix?: RequestRates
  /** The peak activity of each recent minute, newest first. */
  peaks: number[]
  stretch: KeyInterval
  isPinned?: boolean
  lastChangedMs: number
}

export interface RunningOperator {
  readonly operator: Operator
  readonly doneAtMs: number
}

const STEP_MS = 1000
const LATENCY_MS = 200
const SAMPLING_MS = 7_000
/**
 * A store frees the space of a departed replica after the first, and the driver expects it within
 * the second.
 */
const RELEASE_MS = { real: 60_000, expected: 120_000 }

/**
 * A model in virtual time. Operators take time, and fail if their nodes go down meanwhile. Nodes
 * can have disks that fill, and limits on their CPU time, link and disk bandwidth. Each range has a
 * fixed load, unless {@link serve} brings requests that change with time.
 */
export class ClusterModel {
  readonly nodes: VirtualNode[] = []
  ranges: VirtualRange[] = []
  readonly settings: PlacementSettings
  /** The speed of each snapshot. */
  bytesPerSec = 32 << 20
  /** Maps true load to reported load, so that tests can add noise. */
  observed: (load: number, rangeId: RangeId) => number = (load) => load
  /** The fraction of writes in the ranges without a mix of their own. */
  writeFraction = 0
  /** The size of their values. */
  valueBytes = 0
  /** Of each node. See {@link saturate}. */
  capacity: Capacity = {}
  /** Multiplies every capacity, also those of single nodes. */
  speed = 1
  /** Returns the fraction of a store's room that its flushes and compactions take right now. */
  diskNoise = (): number => 0
  /** Returns the fraction of the load that the left part of a split gets. */
  splitFraction = (): number => 1 / 2
  nowMs = 1_000_000
  running: RunningOperator[] = []
  readonly done = new Map<Operator['kind'], number>()
  #lastId = 1_000_000
  #streams: readonly Stream[] = []
  readonly #smoother = new RangeLoadSmoother()
  readonly #capacity = new NodeCapacityEstimator()
  readonly #colocations = new MergeColocationTracker()
  #departed: { readonly nodeId: NodeId; readonly bytes: number; readonly atMs: number }[] = []

  constructor(localities: readonly string[], settings: Partial<PlacementSettings> = {}) {
    for (const locality of localities) this.addNode(locality, 0)
    this.settings = { ...defaultPlacementSettings, rangesMin: 1, mergeCooldownMs: Number.MAX_SAFE_INTEGER, ...settings }
  }

  /** Appends a range, led by the first node. */
  addRange(nodes: readonly NodeId[], { bytes = 32 << 20, load = 0, compression = 1 } = {}): VirtualRange {
    const rangeId = this.ranges.length + 2
    const replicas = nodes.map((nodeId): ReplicaDescriptor => ({ nodeId, replicaId: this.#newId(), type: 'voter' }))
    const start = keyOf(rangeId)
    const descriptor = { rangeId, start, end: null, epoch: { version: 1, confVersion: 1 }, replicas }
    const last = this.ranges.at(-1)
    if (last !== undefined) last.descriptor = { ...last.descriptor, end: start }
    const stretch = { from: this.ranges.length, to: this.ranges.length + 1 }
    const range = { descriptor, leader: nodes[0]!, bytes, compression, load, peaks: [load], stretch, lastChangedMs: 0 }
    this.ranges.push(range)
    return range
  }

  node(nodeId: NodeId): VirtualNode {
    return this.nodes[nodeId - 1]!
  }

  addNode(locality: string, sinceMs = this.nowMs): VirtualNode {
    const node: VirtualNode = {
      nodeId: this.nodes.length + 1,
      locality,
      membership: 'member',
      liveness: { kind: 'up', sinceMs },
      get isUp() {
        return this.liveness.kind === 'up'
      },
      utilization: IDLE,
      detector: new BottleneckDetector(),
    }
    this.nodes.push(node)
    return node
  }

  /**
   * Makes the resource a bottleneck of node 1 for as long as a test runs, without a load that fills
   * it.
   */
  addBottleneck(resource: Resource): this {
    for (let second = 0; second < LASTING_SECONDS; second++)
      this.node(1).detector.onSecond({ ...IDLE, [resource]: 1 }, Number.POSITIVE_INFINITY)
    return this
  }

  setUp(nodeIds: readonly NodeId[], isUp: boolean): void {
    for (const node of nodeIds.map((nodeId) => this.node(nodeId)))
      node.liveness = nextLiveness(node.liveness, isUp ? 'up' : 'down', this.nowMs)
    this.#elect()
  }

  state(): ClusterState {
    return {
      nowMs: this.nowMs,
      settings: this.settings,
      nodes: this.nodes.map((node) => this.#reportedNode(node)),
      ranges: this.ranges.map((range) => this.#stateOf(range)),
      underWay: this.running.map(({ operator }) => operator),
      provenUsage: this.#capacity.usage,
      lastBottlenecks: this.#capacity.lastBottlenecks,
      aligning: this.#colocations.at(this.nowMs),
    }
  }

  /** Advances one second, and starts the operators that are decided. */
  step(decideFor: (state: ClusterState) => Decision[] = decide): Decision[] {
    this.nowMs += STEP_MS
    this.#finish()
    this.#elect()
    this.#measure()
    const reported = this.state()
    const ranges = this.#smoother.smooth(reported)
    const state = { ...reported, ranges, settings: { ...this.settings, isLoadNew: this.#smoother.isLoadNew } }
    this.#capacity.observe(state)
    const decisions = decideFor(state)
    this.#colocations.onDecided(decisions, this.nowMs)
    for (const { operator } of decisions)
      this.running.push({ operator, doneAtMs: this.nowMs + this.durationMs(operator) })
    return decisions
  }

  /** Steps until no operator is decided or running. Returns the number of decisions. */
  settle(stepsMax = 2000): number {
    let decided = 0
    for (let steps = 0; ; steps++) {
      const made = this.step().length
      decided += made
      if (made === 0 && this.running.length === 0) return decided
      if (steps >= stepsMax) throw new Error(`not settled after ${stepsMax} s`)
    }
  }

  durationMs(operator: Operator): number {
    const bytes = this.#range(operator.rangeId)?.bytes ?? 0
    const isSnapshot = operator.kind === 'add-replica' || operator.kind === 'replace-replica'
    return LATENCY_MS + (isSnapshot ? (bytes / this.bytesPerSec) * 1000 : 0)
  }

  replicasOf(nodeId: NodeId): number {
    return this.ranges.filter((range) => isOn(range, nodeId)).length
  }

  leadersOf(nodeId: NodeId): number {
    return this.ranges.filter(({ leader }) => leader === nodeId).length
  }

  loadOf(nodeId: NodeId): number {
    let load = 0
    for (const range of this.ranges) if (range.leader === nodeId) load += range.load
    return load
  }

  /** The space that the node's replicas take. */
  bytesOn(nodeId: NodeId): number {
    let bytes = 0
    for (const range of this.ranges) if (isOn(range, nodeId)) bytes += range.bytes / range.compression
    return bytes
  }

  /** The used fraction of the node's disk, which it must have. */
  fillOf(nodeId: NodeId): number {
    const disk = this.#diskOf(this.node(nodeId))!
    let bytes = disk.foreignBytes
    for (const other of this.nodes) {
      if (this.#diskOf(other) === disk)
        bytes += this.bytesOn(other.nodeId) + this.#departedBytes(other.nodeId, RELEASE_MS.real)
    }
    return bytes / disk.capacityBytes
  }

  /**
   * Clients in a closed loop raise their rate until a resource of some node is full. Returns that
   * rate.
   */
  saturate(): number {
    return this.#runLoad(Number.POSITIVE_INFINITY)
  }

  /**
   * Saturates the cluster until its fullest resource is a bottleneck, without a round of the rules.
   */
  overload(): void {
    this.saturate()
    for (let second = 0; second < LASTING_SECONDS; second++) this.#measure()
  }

  /** Clients send these requests, or as many as the fullest resource allows. Returns their rate. */
  serve(streams: readonly Stream[]): number {
    this.#streams = streams
    for (const range of this.ranges) setRates(range, ratesWithin(streams, range.stretch))
    return this.#runLoad(1)
  }

  #runLoad(factorMax: number): number {
    const fractions = this.#fractionsOfCapacity()
    const factor = Math.min(factorMax, 1 / Math.max(...fractions.flatMap((fraction) => Object.values(fraction))))
    for (const [i, node] of this.nodes.entries()) {
      const { cpu, link, disk } = fractions[i]!
      // Nodes measure a link or a disk by its queue, so they see nothing until it is nearly full.
      const byQueue = (fraction: number): number => (fraction * factor > 0.95 ? 1 : 0)
      const hiccup = node.hiccup && { [node.hiccup]: 1 }
      node.utilization = { cpu: cpu * factor, link: byQueue(link), disk: byQueue(disk), ...hiccup }
    }
    for (const range of this.ranges) range.load *= factor
    return this.ranges.reduce((sum, { load }) => sum + load, 0)
  }

  /** Does what the meters of the nodes do once a second. */
  #measure(): void {
    for (const { detector, utilization, isUp } of this.nodes) if (isUp) detector.onSecond(utilization, this.nowMs)
    const isNewMinute = this.nowMs % 60_000 < STEP_MS
    for (const range of this.ranges) {
      if (isNewMinute) range.peaks = [0, ...range.peaks].slice(0, PEAK_MINUTES)
      range.peaks[0] = Math.max(range.peaks[0] ?? 0, activityOf(this.#ratesOf(range)))
    }
  }

  #fractionsOfCapacity(): Utilization[] {
    const usages = this.nodes.map(() => NO_USAGE)
    const allRates = this.ranges.map((range) => this.#ratesOf(range))
    for (const [i, { descriptor, leader }] of this.ranges.entries()) {
      const { rangeId, replicas } = descriptor
      const oracle = rangeId === SYSTEM_RANGE_ID ? oracleUsage(allRates, replicas.length) : NO_USAGE
      const asLeader = addUsage(leaderUsage(allRates[i]!, replicas.length - 1), oracle)
      for (const { nodeId } of replicas)
        usages[nodeId - 1] = addUsage(usages[nodeId - 1]!, nodeId === leader ? asLeader : followerUsage(allRates[i]!))
    }
    return usages.map(({ cpu, written, sent }, i) => {
      const capacity = { ...UNLIMITED, ...this.capacity, ...this.nodes[i]!.capacity }
      const fractionOf = (resource: Resource, used: number): number => used / capacity[resource] / this.speed
      const link = fractionOf('link', Math.max(written, sent) * BYTES_PER_REQUEST)
      return { cpu: fractionOf('cpu', cpu), link, disk: fractionOf('disk', written * BYTES_PER_REQUEST) }
    })
  }

  #ratesOf(range: VirtualRange, load = range.load): RequestRates {
    return range.mix === undefined ? ratesOf(load, this) : scaleRates(range.mix, load)
  }

  #diskOf(node: VirtualNode): VirtualDisk | undefined {
    return this.node(machineOf(node)).disk
  }

  #departedBytes(nodeId: NodeId, withinMs: number): number {
    const recent = this.#departed.filter((one) => one.nodeId === nodeId && this.nowMs - one.atMs < withinMs)
    return recent.reduce((sum, { bytes }) => sum + bytes, 0)
  }

  #reportedNode(node: VirtualNode): ReportedNode {
    const { nodeId, machine, weight, membership, liveness, utilization } = node
    // The driver keeps the last heartbeat of a node that is down.
    const bottlenecks = node.detector.at(node.isUp ? this.nowMs : liveness.sinceMs)
    const place = { nodeId, machine, peerAddress: `node-${nodeId}:7100`, locality: parseLocality(node.locality)! }
    const state = { ...place, weight, membership, liveness, utilization, bottlenecks, isUnhealthy: false }
    const disk = this.#diskOf(node)
    if (disk === undefined) return state
    const { capacityBytes, foreignBytes } = disk
    const noiseBytes = this.diskNoise() * (capacityBytes - foreignBytes)
    const freeBytes = Math.max(0, capacityBytes * (1 - this.fillOf(nodeId)) - noiseBytes)
    const releasedBytes = this.#departedBytes(nodeId, RELEASE_MS.expected)
    return { ...state, disk: { capacityBytes, freeBytes }, releasedBytes, isUnhealthy: freeBytes === 0 }
  }

  #stateOf(range: VirtualRange): ReportedRange {
    const { descriptor, leader, bytes, compression, lastChangedMs } = range
    const rates = this.#ratesOf(range, this.observed(range.load, descriptor.rangeId))
    const isSampled = this.nowMs - lastChangedMs >= SAMPLING_MS
    const loadSplit = isSampled ? { kind: sampleWithin(this.#streams, range.stretch), key: 'half' } : undefined
    const state = {
      descriptor,
      leader,
      bytes,
      diskBytes: bytes / compression,
      loadMaxPerSec: Math.max(0, ...range.peaks),
      startIsPinned: range.isPinned === true,
      lastChangedMs,
      ...rates,
    }
    return loadSplit === undefined ? state : { loadSplit, ...state }
  }

  #elect(): void {
    for (const range of this.ranges) {
      if (range.leader !== 0 && this.node(range.leader).isUp) continue
      const { replicas } = range.descriptor
      const up = replicas.filter(({ nodeId }) => this.node(nodeId).isUp)
      range.leader = up.length * 2 > replicas.length ? up[0]!.nodeId : 0
    }
  }

  #finish(): void {
    const due = this.running.filter(({ doneAtMs }) => doneAtMs <= this.nowMs)
    this.running = this.running.filter(({ doneAtMs }) => doneAtMs > this.nowMs)
    for (const { operator } of due) {
      if (!this.#canEnd(operator)) continue
      this.#apply(operator)
      this.done.set(operator.kind, (this.done.get(operator.kind) ?? 0) + 1)
    }
  }

  #canEnd(operator: Operator): boolean {
    const range = this.#range(operator.rangeId)
    if (range === undefined || range.leader === 0 || !this.node(range.leader).isUp) return false
    if (operator.kind === 'transfer-leader') return range.leader === operator.from && this.node(operator.to).isUp
    if (operator.kind === 'remove-replica') return range.leader !== operator.from
    return !('to' in operator) || this.node(operator.to).isUp
  }

  #range(rangeId: RangeId): VirtualRange | undefined {
    return this.ranges.find(({ descriptor }) => descriptor.rangeId === rangeId)
  }

  #apply(operator: Operator): void {
    const range = this.#range(operator.rangeId)!
    switch (operator.kind) {
      case 'split':
        this.#split(range)
        break
      case 'merge':
        this.#merge(range)
        break
      default:
        if (operator.kind === 'replace-replica' || operator.kind === 'remove-replica') {
          this.#departed = this.#departed.filter(({ atMs }) => this.nowMs - atMs < RELEASE_MS.expected)
          this.#departed.push({ nodeId: operator.from, bytes: range.bytes / range.compression, atMs: this.nowMs })
        }
        Object.assign(range, afterMove(range, operator, this.#newId()))
    }
  }

  #split(range: VirtualRange): void {
    const at = this.ranges.indexOf(range)
    const rangeId = this.#newId()
    const start = `${range.descriptor.start}m`
    const leftFraction = this.splitFraction()
    const { from, to } = range.stretch
    const cut = cutWithin(this.#streams, range.stretch, leftFraction)
    const part = (stretch: KeyInterval, loadFraction: number) => ({
      stretch,
      bytes: (range.bytes * (stretch.to - stretch.from)) / (to - from),
      load: range.load * loadFraction,
      lastChangedMs: this.nowMs,
    })
    const descriptor = { ...range.descriptor, rangeId, start }
    const right = { ...range, ...part({ from: cut, to }, 1 - leftFraction), descriptor, peaks: [], isPinned: false }
    Object.assign(range, part({ from, to: cut }, leftFraction))
    range.descriptor = withEnd(range.descriptor, start)
    this.ranges.splice(at + 1, 0, right)
  }

  #merge(left: VirtualRange): void {
    const at = this.ranges.indexOf(left)
    const right = this.ranges[at + 1]!
    left.bytes += right.bytes
    if (left.mix === undefined) left.load += right.load
    else setRates(left, addRates(this.#ratesOf(left), this.#ratesOf(right)))
    left.peaks = Array.from({ length: PEAK_MINUTES }, (_, age) => (left.peaks[age] ?? 0) + (right.peaks[age] ?? 0))
    left.stretch = { from: left.stretch.from, to: right.stretch.to }
    left.descriptor = withEnd(left.descriptor, right.descriptor.end)
    this.ranges.splice(at + 1, 1)
  }

  #newId(): number {
    return ++this.#lastId
  }
}

const UNLIMITED = { cpu: Number.POSITIVE_INFINITY, link: Number.POSITIVE_INFINITY, disk: Number.POSITIVE_INFINITY }

function setRates(range: VirtualRange, rates: RequestRates): void {
  range.load = rates.readsPerSec + rates.writesPerSec
  range.mix = scaleRates(rates, 1 / (range.load || 1))
}

function withEnd(descriptor: Descriptor, end: Descriptor['end']): Descriptor {
  return { ...descriptor, end, epoch: { ...descriptor.epoch, version: descriptor.epoch.version + 1 } }
}

function isOn({ descriptor }: VirtualRange, nodeId: NodeId): boolean {
  return descriptor.replicas.some((replica) => replica.nodeId === nodeId)
}

function keyOf(n: number): string {
  return `default\x00${String(n).padStart(8, '0')}`
}
