import type { NodeId, RangeId } from '@cordillera/base'
import type { Descriptor, ReplicaPlace } from '@cordillera/ranges'
import {
  type ClusterPicture,
  defaultPlacementSettings,
  type Membership,
  type PlacementSettings,
  type RangePicture,
} from '../cluster-picture.js'
import { decide } from '../decide.js'
import { afterMove } from '../forecast.js'
import { parseLocality } from '../locality.js'
import type { Decision, Operator } from '../operator.js'

export interface VirtualNode {
  readonly nodeId: NodeId
  readonly locality: string
  machine?: NodeId
  membership: Membership
  isUp: boolean
  sinceMs: number
  utilization?: number
}

export interface VirtualRange {
  descriptor: Descriptor
  leader: NodeId
  bytes: number
  load: number
  loadMaxPerSec: number
  lastChangedMs: number
}

export interface Running {
  readonly operator: Operator
  readonly doneAtMs: number
}

const STEP_MS = 1000
const LATENCY_MS = 200
const SAMPLING_MS = 7_000
const LOAD_SPLIT = { kind: 'key', key: 'half', third: 'third' } as const

/** A model in virtual time. Operators take time, and fail if their nodes go down meanwhile. */
export class VirtualCluster {
  readonly nodes: VirtualNode[] = []
  ranges: VirtualRange[] = []
  readonly settings: PlacementSettings
  /** The speed of each snapshot. */
  bytesPerSec = 32 << 20
  /** Maps true load to reported load, so that tests can add noise. */
  observed: (load: number, rangeId: RangeId) => number = (load) => load
  /** The share of all requests that are writes. */
  writeShare = 0
  nowMs = 1_000_000
  running: Running[] = []
  readonly done = new Map<Operator['kind'], number>()
  #lastId = 1_000_000

  constructor(localities: readonly string[], settings: Partial<PlacementSettings> = {}) {
    for (const locality of localities) this.addNode(locality, 0)
    this.settings = { ...defaultPlacementSettings, rangesMin: 1, mergeCooldownMs: Number.MAX_SAFE_INTEGER, ...settings }
  }

  /** Appends a range, led by the first node. */
  addRange(nodes: readonly NodeId[], { bytes = 32 << 20, load = 0 } = {}): VirtualRange {
    const rangeId = this.ranges.length + 2
    const replicas = nodes.map((nodeId): ReplicaPlace => ({ nodeId, replicaId: this.#newId(), type: 'voter' }))
    const start = keyOf(rangeId)
    const descriptor = { rangeId, start, end: null, epoch: { version: 1, confVersion: 1 }, replicas }
    const last = this.ranges.at(-1)
    if (last !== undefined) last.descriptor = { ...last.descriptor, end: start }
    const range = { descriptor, leader: nodes[0]!, bytes, load, loadMaxPerSec: load, lastChangedMs: 0 }
    this.ranges.push(range)
    return range
  }

  node(nodeId: NodeId): VirtualNode {
    return this.nodes[nodeId - 1]!
  }

  addNode(locality: string, sinceMs = this.nowMs): VirtualNode {
    const node: VirtualNode = { nodeId: this.nodes.length + 1, locality, membership: 'member', isUp: true, sinceMs }
    this.nodes.push(node)
    return node
  }

  setUp(nodeIds: readonly NodeId[], isUp: boolean): void {
    for (const nodeId of nodeIds) Object.assign(this.node(nodeId), { isUp, sinceMs: this.nowMs })
    this.#elect()
  }

  picture(): ClusterPicture {
    return {
      nowMs: this.nowMs,
      settings: this.settings,
      nodes: this.nodes.map(({ nodeId, machine, locality, membership, isUp, sinceMs, utilization = 0 }) => ({
        nodeId,
        machine,
        locality: parseLocality(locality)!,
        membership,
        contact: { kind: isUp ? 'up' : 'down', sinceMs },
        isUnhealthy: false,
        peerAddress: `node-${nodeId}:7100`,
        utilization,
      })),
      ranges: this.ranges.map((range) => this.#pictureOf(range)),
      underWay: this.running.map(({ operator }) => operator),
    }
  }

  /** Advances one second, and starts the operators that are decided. */
  step(decideFor: (picture: ClusterPicture) => Decision[] = decide): Decision[] {
    this.nowMs += STEP_MS
    this.#finish()
    this.#elect()
    const decisions = decideFor(this.picture())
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
    return this.ranges.filter(({ descriptor }) => descriptor.replicas.some((place) => place.nodeId === nodeId)).length
  }

  leadersOf(nodeId: NodeId): number {
    return this.ranges.filter(({ leader }) => leader === nodeId).length
  }

  loadOf(nodeId: NodeId): number {
    let load = 0
    for (const range of this.ranges) if (range.leader === nodeId) load += range.load
    return load
  }

  #pictureOf(range: VirtualRange): RangePicture {
    const load = this.observed(range.load, range.descriptor.rangeId)
    const { descriptor, leader, bytes, loadMaxPerSec, lastChangedMs } = range
    const writesPerSec = load * this.writeShare
    const readsPerSec = load - writesPerSec
    const loadSplit = this.nowMs - lastChangedMs < SAMPLING_MS ? undefined : LOAD_SPLIT
    const picture = { descriptor, leader, bytes, readsPerSec, writesPerSec, loadMaxPerSec, lastChangedMs }
    return loadSplit === undefined ? picture : { loadSplit, ...picture }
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
        this.#split(range, operator.key)
        break
      case 'merge':
        this.#merge(range)
        break
      default:
        Object.assign(range, afterMove(range, operator, this.#newId()))
    }
  }

  #split(range: VirtualRange, key: string | undefined): void {
    const at = this.ranges.indexOf(range)
    const rangeId = this.#newId()
    const start = `${range.descriptor.start}m`
    const part = (share: number) => ({
      bytes: range.bytes * share,
      load: range.load * share,
      lastChangedMs: this.nowMs,
    })
    const leftShare = key === LOAD_SPLIT.third ? 1 / 3 : 1 / 2
    const right = { ...range, ...part(1 - leftShare), descriptor: { ...range.descriptor, rangeId, start } }
    Object.assign(range, part(leftShare))
    range.descriptor = { ...range.descriptor, end: start }
    this.ranges.splice(at + 1, 0, right)
  }

  #merge(left: VirtualRange): void {
    const at = this.ranges.indexOf(left)
    const right = this.ranges[at + 1]!
    left.bytes += right.bytes
    left.load += right.load
    left.loadMaxPerSec += right.loadMaxPerSec
    left.lastChangedMs = this.nowMs
    left.descriptor = { ...left.descriptor, end: right.descriptor.end }
    this.ranges.splice(at + 1, 1)
  }

  #newId(): number {
    return ++this.#lastId
  }
}

function keyOf(n: number): string {
  return `default\x00${String(n).padStart(8, '0')}`
}
