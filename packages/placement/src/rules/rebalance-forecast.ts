import type { NodeId, ReplicaId } from '@cordillera/base'
import { type ClusterState, copiedBytes, diskBytesOf, type ReportedNode, type ReportedRange } from './cluster-state.js'
import { SchedulingRound } from './decide.js'
import { machineOf } from './machines.js'
import { isDead } from './node-liveness.js'
import type { Operator } from './operator.js'
import type { ProjectedCluster } from './projected-cluster.js'
import { SnapshotTimeEstimator } from './snapshot-time-estimator.js'

/** After this many real rounds, each round of the model stands for one more of them. */
const ROUNDS_PER_STRIDE = 16
/** Ends a forecast whose model never converges. Strides keep real work far below this. */
const ROUNDS_MAX = 1_000
/** With fewer replicas, a range cannot lose one. */
const SAFE_REPLICAS_MIN = 3
/** The settings with which the rules do at once what they would do after every wait. */
export const NO_WAITS = {
  placementEnabled: true,
  pausedForMs: 0,
  isScattering: false,
  isLoadNew: false,
  leaderGraceMs: 0,
}

type Placed = Pick<ReportedRange, 'descriptor' | 'leader'>

/**
 * Runs the rules on a model until they converge, and counts what they do. The model skips grace
 * periods and pauses, so a cluster never looks balanced only because the rules are waiting.
 */
export class RebalanceForecast {
  state: ClusterState
  readonly snapshotTime = new SnapshotTimeEstimator()
  moves = 0
  /** The size of all copies before compression, including those that are running. */
  bytes = 0
  transfers = 0
  /** The cluster as the last round saw it, once the rules converge. */
  converged: ProjectedCluster | undefined
  readonly #diskScale: number
  /** The nodes that are down now, although the model lets some of them return. */
  readonly #down: ReadonlySet<NodeId>

  constructor(state: ClusterState) {
    const liveness = { kind: 'up', sinceMs: 0 } as const
    const nodes = state.nodes.map((node) =>
      node.liveness.kind === 'up' || isSilent(state, node) ? { ...node, liveness } : node,
    )
    const ranges = state.ranges.map((range) => (range.behind?.length ? { ...range, behind: [] } : range))
    const settings = { ...state.settings, ...NO_WAITS, splitsMax: 0, mergesMax: 0 }
    this.state = { ...state, settings, nodes, ranges }
    this.#down = new Set(state.nodes.filter((node) => node.liveness.kind === 'down').map(({ nodeId }) => nodeId))
    this.#diskScale = diskScaleOf(state)
    this.#apply(state.underWay, 'under-way')
  }

  get isComplete(): boolean {
    return this.converged !== undefined
  }

  /** Yields often, so that the caller can let other work run, or give up. */
  *run(): Generator<void> {
    for (let round = 0, realRounds = 0; round < ROUNDS_MAX; round++) {
      yield
      // Higher limits let the last round overshoot, so they stay small beside the work done so far.
      const stride = 1 + Math.floor(realRounds / ROUNDS_PER_STRIDE)
      realRounds += stride
      const settings = { ...this.state.settings }
      settings.movesPerNodeMax *= stride
      settings.moveBytesPerNodeMax *= stride
      const next = new SchedulingRound({ ...this.state, settings })
      yield* next.steps()
      if (next.decisions.length === 0) {
        this.converged = next.cluster
        return
      }
      this.#apply(
        next.decisions.map(({ operator }) => operator),
        'decided',
      )
    }
  }

  #apply(operators: readonly Operator[], status: 'under-way' | 'decided'): void {
    const { copied } = this.state
    const byRange = new Map(operators.map((operator) => [operator.rangeId, operator]))
    let { nodes } = this.state
    const ranges = this.state.ranges.map((range) => {
      const operator = byRange.get(range.descriptor.rangeId)
      if (operator === undefined || operator.kind === 'split' || operator.kind === 'merge') return range
      if (operator.kind === 'transfer-leader') this.transfers++
      else if (!copied?.has(operator.rangeId)) {
        this.moves++
        const diskBytes = this.#diskScale * diskBytesOf(range)
        if ('to' in operator) {
          this.bytes += copiedBytes(range)
          // A running copy may be nearly done, and a repair may be faster than the cap.
          if (status === 'decided' && !this.#lacksReplica(range)) this.snapshotTime.add(operator.to, copiedBytes(range))
          nodes = withData(nodes, operator.to, diskBytes)
        }
        if ('from' in operator) nodes = withData(nodes, operator.from, -diskBytes)
      }
      const replicaId = Math.max(...range.descriptor.replicas.map((replica) => replica.replicaId)) + 1
      return { ...range, ...afterMove(range, operator, replicaId) }
    })
    this.state = { ...this.state, nodes, ranges, underWay: [], copied: new Set() }
  }

  #lacksReplica({ descriptor: { replicas } }: ReportedRange): boolean {
    const isShort = replicas.length < Math.min(SAFE_REPLICAS_MIN, this.state.settings.replicas)
    return isShort || replicas.some(({ nodeId }) => this.#down.has(nodeId))
  }
}

/** The replicas and the leader of a range after an operator, which may be partly done already. */
export function afterMove({ descriptor, leader }: Placed, operator: Operator, replicaId: ReplicaId): Placed {
  if (operator.kind === 'transfer-leader') return { descriptor, leader: operator.to }
  const to = 'to' in operator ? operator.to : undefined
  const removed = 'replicaId' in operator ? operator.replicaId : undefined
  const replicas = descriptor.replicas.filter((replica) => replica.replicaId !== removed && replica.nodeId !== to)
  if (to !== undefined) replicas.push({ nodeId: to, replicaId, type: 'voter' })
  const leads = operator.kind === 'replace-replica' && (operator.leads || operator.from === leader)
  return { descriptor: { ...descriptor, replicas }, leader: leads ? operator.to : leader }
}

/** True for a node that is down, and that the rules still wait for. */
export function isSilent({ nowMs, settings }: ClusterState, node: ReportedNode): boolean {
  return isStaying(node) && node.liveness.kind === 'down' && !isDead(node.liveness, nowMs, settings.deadAfterMs)
}

export const isStaying = ({ membership }: ReportedNode): boolean => membership === 'member' || membership === 'draining'

/**
 * Corrects the ranges' sizes on disk if together they exceed the space that is in use. The file
 * system may compress too, and a follower may be more compact than the leader that measures. Other
 * files fill disks as well, so the result is never above 1.
 */
function diskScaleOf({ nodes, ranges }: ClusterState): number {
  const measured = new Set<NodeId>()
  const usedByMachine = new Map<NodeId, number>()
  for (const node of nodes) {
    if (node.disk === undefined) continue
    measured.add(node.nodeId)
    usedByMachine.set(machineOf(node), node.disk.capacityBytes - node.disk.freeBytes)
  }
  let reportedBytes = 0
  for (const range of ranges) {
    for (const { nodeId } of range.descriptor.replicas) if (measured.has(nodeId)) reportedBytes += diskBytesOf(range)
  }
  const usedBytes = [...usedByMachine.values()].reduce((sum, bytes) => sum + bytes, 0)
  return reportedBytes > usedBytes ? usedBytes / reportedBytes : 1
}

/** Siblings share a disk. A node whose disk has filled up reports itself as unhealthy. */
function withData(nodes: readonly ReportedNode[], nodeId: number, bytes: number): ReportedNode[] {
  const machine = machineOf(nodes.find((node) => node.nodeId === nodeId) ?? { nodeId })
  return nodes.map((node) => {
    if (node.disk === undefined || machineOf(node) !== machine) return node
    const freeBytes = node.disk.freeBytes - bytes
    const health = freeBytes <= 0 && { isUnhealthy: true, isOnlySlow: false }
    return { ...node, disk: { ...node.disk, freeBytes }, ...health }
  })
}
