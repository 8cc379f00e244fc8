import type { ReplicaId } from '@cordillera/base'
import {
  type ClusterPicture,
  copiedBytes,
  diskBytesOf,
  type NodePicture,
  type RangePicture,
} from './cluster-picture.js'
import { Copies } from './copy-speed.js'
import { DecisionRound } from './decide.js'
import { machineOf } from './machines.js'
import type { Operator } from './operator.js'

/** After this many real rounds, each round of the model stands for one more of them. */
const ROUNDS_PER_STRIDE = 16
const ROUNDS_MAX = 1_000
/** The settings with which the rules do at once what they would do after every wait. */
export const UNHINDERED = { placementEnabled: true, pausedForMs: 0, isScattering: false, leaderGraceMs: 0 }

type Placed = Pick<RangePicture, 'descriptor' | 'leader'>

/** Runs the rules on a model until they rest, and counts what they do. See decision 0013. */
export class Forecast {
  picture: ClusterPicture
  readonly copies = new Copies()
  moves = 0
  transfers = 0
  isComplete = false

  constructor(picture: ClusterPicture) {
    const contact = { kind: 'up', sinceMs: 0 } as const
    const nodes = picture.nodes.map((node) =>
      node.contact.kind === 'up' || isSilent(picture, node) ? { ...node, contact } : node,
    )
    const ranges = picture.ranges.map((range) => (range.behind?.length ? { ...range, behind: [] } : range))
    const settings = { ...picture.settings, ...UNHINDERED, splitsMax: 0, mergesMax: 0 }
    this.picture = { ...picture, settings, nodes, ranges }
    this.#apply(picture.underWay)
  }

  /** Yields often, so that the caller can let other work run, or give up. */
  *run(): Generator<void> {
    for (let round = 0, realRounds = 0; round < ROUNDS_MAX && !this.isComplete; round++) {
      // Higher limits let the last round overshoot, so they stay small beside the work done so far.
      const stride = 1 + Math.floor(realRounds / ROUNDS_PER_STRIDE)
      realRounds += stride
      const settings = { ...this.picture.settings }
      settings.movesPerNodeMax *= stride
      settings.moveBytesPerNodeMax *= stride
      const next = new DecisionRound({ ...this.picture, settings })
      yield* next.steps()
      this.isComplete = next.decisions.length === 0
      this.#apply(next.decisions.map(({ operator }) => operator))
      yield
    }
  }

  #apply(operators: readonly Operator[]): void {
    const { settings, copied } = this.picture
    const byRange = new Map(operators.map((operator) => [operator.rangeId, operator]))
    let { nodes } = this.picture
    const ranges = this.picture.ranges.map((range) => {
      const operator = byRange.get(range.descriptor.rangeId)
      if (operator === undefined || operator.kind === 'split' || operator.kind === 'merge') return range
      if (operator.kind === 'transfer-leader') this.transfers++
      else if (!copied?.has(operator.rangeId)) {
        this.moves++
        if ('to' in operator) this.copies.add(range.leader, operator.to, copiedBytes(range), settings)
        if ('to' in operator) nodes = withData(nodes, operator.to, diskBytesOf(range))
        if ('from' in operator) nodes = withData(nodes, operator.from, -diskBytesOf(range))
      }
      const replicaId = Math.max(...range.descriptor.replicas.map((place) => place.replicaId)) + 1
      return { ...range, ...afterMove(range, operator, replicaId) }
    })
    this.picture = { ...this.picture, nodes, ranges, underWay: [], copied: new Set() }
  }
}

/** The replicas and the leader of a range after an operator, which may be partly done already. */
export function afterMove({ descriptor, leader }: Placed, operator: Operator, replicaId: ReplicaId): Placed {
  if (operator.kind === 'transfer-leader') return { descriptor, leader: operator.to }
  const to = 'to' in operator ? operator.to : undefined
  const removed = 'replicaId' in operator ? operator.replicaId : undefined
  const replicas = descriptor.replicas.filter((place) => place.replicaId !== removed && place.nodeId !== to)
  if (to !== undefined) replicas.push({ nodeId: to, replicaId, type: 'voter' })
  const leads = operator.kind === 'replace-replica' && (operator.leads || operator.from === leader)
  return { descriptor: { ...descriptor, replicas }, leader: leads ? operator.to : leader }
}

/** True for a node that is down, and that the rules still wait for. */
export function isSilent({ nowMs, settings }: ClusterPicture, node: NodePicture): boolean {
  return isStaying(node) && node.contact.kind === 'down' && nowMs - node.contact.sinceMs < settings.deadAfterMs
}

export const isStaying = ({ membership }: NodePicture): boolean => membership === 'member' || membership === 'draining'

/** Siblings share a disk. A node whose disk has filled up reports itself as unhealthy. */
function withData(nodes: readonly NodePicture[], nodeId: number, bytes: number): NodePicture[] {
  const machine = machineOf(nodes.find((node) => node.nodeId === nodeId) ?? { nodeId })
  return nodes.map((node) => {
    if (node.disk === undefined || machineOf(node) !== machine) return node
    const freeBytes = node.disk.freeBytes - bytes
    const health = freeBytes <= 0 && { isUnhealthy: true, isOnlySlow: false }
    return { ...node, disk: { ...node.disk, freeBytes }, ...health }
  })
}
