import { type Clock, CordilleraError, type NodeId, sleep } from '@cordillera/base'
import type { ClusterIndex, IndexedRange } from './cluster-index.js'
import type { Memberships } from './memberships.js'
import type { NodeTask } from './operator.js'
import type { ClusterPicture, Membership } from './rules/cluster-picture.js'
import { decideDecommission } from './rules/decommission.js'
import { drainObstacle } from './rules/drain-obstacle.js'

export interface NodeTasksDeps {
  readonly clock: Clock
  readonly memberships: Memberships
  readonly index: ClusterIndex
  /** Whether the node is there to be told anything. */
  isLive(nodeId: NodeId): boolean
  /** Undefined: not everything is known yet. */
  tryPicture(): ClusterPicture | undefined
  /** False: the leadership by which this was begun has ended. */
  isCurrent(): boolean
}

/**
 * Drains and decommissions, and what undoes them: they write down what a node is to be, and wait until it is that. The moving is
 * done by the driver's rounds, which see the membership.
 */
export class NodeTasks {
  readonly #deps: NodeTasksDeps
  /** What nodes were told that they are, and how many times by now. */
  readonly #notified = new Map<NodeId, { readonly membership: Membership; readonly times: number }>()

  constructor(deps: NodeTasksDeps) {
    this.#deps = deps
  }

  /** The node has asked what it is; this is the answer. */
  notify(nodeId: NodeId): Membership {
    const membership = this.#deps.memberships.of(nodeId)
    const notified = this.#notified.get(nodeId)
    this.#notified.set(nodeId, { membership, times: notified?.membership === membership ? notified.times + 1 : 1 })
    return membership
  }

  /** Resolves when the node is what it was to be. Rejects with `UNAVAILABLE`, and what is left to do, when that takes longer. */
  async perform({ kind, nodeId }: NodeTask, timeoutMs: number): Promise<undefined> {
    const { clock, memberships, isCurrent } = this.#deps
    if (!isCurrent()) throw new CordilleraError('UNAVAILABLE', { detail: 'another node places ranges now' })
    // Who was decommissioned is not to be emptied once more.
    if (kind === 'decommission' && memberships.of(nodeId) === 'decommissioned') return undefined
    if (memberships.of(nodeId) !== MEMBERSHIPS[kind]) await memberships.set(nodeId, MEMBERSHIPS[kind])
    const deadlineMs = clock.now() + timeoutMs
    while (!this.#isDone(kind, nodeId)) {
      if (clock.now() >= deadlineMs || !isCurrent()) {
        throw new CordilleraError('UNAVAILABLE', { detail: this.#whatIsLeft(kind, nodeId) })
      }
      await sleep(clock, PAUSE_MS)
    }
    if (kind === 'decommission') await memberships.set(nodeId, 'decommissioned')
    return undefined
  }

  /** A node that was to be emptied, or to lead nothing, is a member again. */
  async abandon({ kind, nodeId }: NodeTask): Promise<void> {
    const { memberships, isCurrent } = this.#deps
    if ((kind === 'decommission' || kind === 'drain') && isCurrent()) await memberships.set(nodeId, 'member')
  }

  #isDone(kind: NodeTask['kind'], nodeId: NodeId): boolean {
    if (kind === 'decommission') return this.#isClear(kind, nodeId)
    return (kind !== 'drain' || this.#isClear(kind, nodeId)) && this.#knows(kind, nodeId)
  }

  /** Whether the node has been told what it is, and has come again since; or is not there to be told. */
  #knows(kind: NodeTask['kind'], nodeId: NodeId): boolean {
    const notified = this.#notified.get(nodeId)
    const isNotified = notified?.membership === MEMBERSHIPS[kind] && notified.times > 1
    return isNotified || !this.#deps.isLive(nodeId)
  }

  #isClear(kind: NodeTask['kind'], nodeId: NodeId): boolean {
    const { index } = this.#deps
    return index.isWhole && index.ranges().every((range) => !isHeldOn(range, kind, nodeId))
  }

  #whatIsLeft(kind: NodeTask['kind'], nodeId: NodeId): string {
    const left = this.#deps.index.ranges().filter((range) => isHeldOn(range, kind, nodeId)).length
    const obstacle = this.#obstacle(kind, nodeId)
    const held = `node ${nodeId} still ${kind === 'drain' ? 'leads' : 'has replicas of'} ${left} ranges`
    return obstacle === undefined ? held : `${held}: ${obstacle}`
  }

  /** What has come up since it was begun, and would keep it from ever ending. */
  #obstacle(kind: NodeTask['kind'], nodeId: NodeId): string | undefined {
    const picture = this.#deps.tryPicture()
    if (picture === undefined) return undefined
    if (kind === 'drain') return drainObstacle(picture, nodeId)
    const { verdict, detail } = decideDecommission(picture, nodeId)
    return kind === 'decommission' && verdict === 'blocked' ? detail : undefined
  }
}

/** How long what is asked of a node may take before it is given up. */
export function nodeTaskMs(kind: NodeTask['kind']): number {
  return kind === 'decommission' ? DECOMMISSION_MS : DRAIN_MS
}

const DRAIN_MS = 60_000
const DECOMMISSION_MS = 24 * 3_600_000
const PAUSE_MS = 200
const MEMBERSHIPS = {
  drain: 'draining',
  undrain: 'member',
  decommission: 'decommissioning',
  recommission: 'member',
} as const satisfies Record<NodeTask['kind'], Membership>

function isHeldOn({ leader, descriptor }: IndexedRange, kind: NodeTask['kind'], nodeId: NodeId): boolean {
  return kind === 'drain' ? leader === nodeId : descriptor.replicas.some((place) => place.nodeId === nodeId)
}
