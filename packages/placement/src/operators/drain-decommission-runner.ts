import { type Clock, CordilleraError, type NodeId, type RangeId, sleep } from '@cordillera/base'
import type { CachedRange, ReportedRangeIndex } from '../heartbeats/reported-range-index.js'
import type { ClusterState, Membership } from '../rules/cluster-state.js'
import { decideDecommission } from '../rules/decommission.js'
import { drainObstacle } from '../rules/drain-obstacle.js'
import { inheritMembership, type NodeMembershipTable } from '../tables/node-membership-table.js'
import type { ClusterMembers } from '../tables/node-registry.js'
import type { NodeTask } from './operator.js'

export interface DrainDecommissionRunnerDeps {
  readonly clock: Clock
  readonly memberships: NodeMembershipTable
  readonly members: ClusterMembers
  readonly index: ReportedRangeIndex
  mayBeLive(nodeId: NodeId): boolean
  isCopying(rangeId: RangeId): boolean
  tryClusterState(): ClusterState | undefined
  /** False once the driver has been deposed. */
  isCurrent(): boolean
}

/**
 * Drains and decommissions nodes, or undoes that. A task only stores the new membership and waits.
 * The placement rules see the membership and move the leaders and replicas.
 */
export class DrainDecommissionRunner {
  readonly #deps: DrainDecommissionRunnerDeps
  readonly #notified = new Map<NodeId, { readonly membership: Membership; readonly times: number }>()

  constructor(deps: DrainDecommissionRunnerDeps) {
    this.#deps = deps
  }

  /** Returns the membership for a heartbeat reply, and counts how often it was sent. */
  notify(nodeId: NodeId): Membership {
    const membership = this.#membershipOf(nodeId)
    const notified = this.#notified.get(nodeId)
    this.#notified.set(nodeId, { membership, times: notified?.membership === membership ? notified.times + 1 : 1 })
    return membership
  }

  /** After the timeout, rejects with an `UNAVAILABLE` that describes the remaining work. */
  async perform({ kind, nodeId, incarnation }: NodeTask, timeoutMs: number): Promise<undefined> {
    const { clock, memberships, isCurrent } = this.#deps
    if (!isCurrent()) throw new CordilleraError('UNAVAILABLE', { detail: 'the placement driver has moved' })
    if (kind === 'decommission' && memberships.of(nodeId) === 'decommissioned') return undefined
    // A stored drain may name an earlier incarnation.
    const isStored = kind !== 'drain' && memberships.of(nodeId) === MEMBERSHIPS[kind]
    if (!isStored) await memberships.set(nodeId, MEMBERSHIPS[kind], incarnation)
    const deadlineMs = clock.now() + timeoutMs
    while (!memberships.hasRestarted(nodeId, incarnation) && !this.#isDone(kind, nodeId)) {
      if (clock.now() >= deadlineMs || !isCurrent()) throw this.#unfinishedError(kind, nodeId)
      await sleep(clock, PAUSE_MS)
    }
    if (kind === 'decommission') await memberships.set(nodeId, 'decommissioned')
    return undefined
  }

  async abandon({ kind, nodeId }: NodeTask): Promise<void> {
    const { memberships, isCurrent } = this.#deps
    if ((kind === 'decommission' || kind === 'drain') && isCurrent()) await memberships.set(nodeId, 'member')
  }

  #isDone(kind: NodeTask['kind'], nodeId: NodeId): boolean {
    if (kind === 'decommission') return this.#isClear(kind, nodeId)
    return (
      (kind !== 'drain' || this.#isClear(kind, nodeId)) &&
      this.#nodesNamedBy(nodeId).every((id) => this.#hasAcknowledged(id))
    )
  }

  #membershipOf(nodeId: NodeId): Membership {
    const { memberships, members } = this.#deps
    return inheritMembership(memberships.of(nodeId), memberships.of(members.machineOf(nodeId)))
  }

  /** Includes live nodes whose registration is still unread, because they may be siblings. */
  #nodesNamedBy(nodeId: NodeId): NodeId[] {
    const { members, mayBeLive } = this.#deps
    const registered = new Set(members.registered().map((node) => node.nodeId))
    const isSibling = (id: NodeId): boolean => (registered.has(id) ? members.machineOf(id) === nodeId : mayBeLive(id))
    return [nodeId, ...members.nodeIds().filter(isSibling)]
  }

  #rangesLeft(kind: NodeTask['kind'], nodeId: NodeId): CachedRange[] {
    const nodes = this.#nodesNamedBy(nodeId)
    return [...this.#deps.index.reported()].filter((range) => nodes.some((id) => isHeldOn(range, kind, id)))
  }

  /** A live node acknowledges its new membership by sending another heartbeat. */
  #hasAcknowledged(nodeId: NodeId): boolean {
    const notified = this.#notified.get(nodeId)
    const isNotified = notified?.membership === this.#membershipOf(nodeId) && notified.times > 1
    return isNotified || !this.#deps.mayBeLive(nodeId)
  }

  #isClear(kind: NodeTask['kind'], nodeId: NodeId): boolean {
    return this.#deps.index.isComplete() && this.#rangesLeft(kind, nodeId).length === 0
  }

  #unfinishedError(kind: NodeTask['kind'], nodeId: NodeId): CordilleraError {
    const left = this.#rangesLeft(kind, nodeId)
    const obstacle = this.#obstacle(kind, nodeId)
    const ranges = left.length === 1 ? '1 range' : `${left.length} ranges`
    const held = `node ${nodeId} still ${kind === 'drain' ? 'leads' : 'has replicas of'} ${ranges}`
    const detail = obstacle === undefined ? held : `${held}: ${obstacle}`
    // An incomplete index counts too few, which would hide later progress.
    const rangesLeft = this.#deps.index.isComplete() ? left.length : undefined
    const isCopying = left.some(({ descriptor }) => this.#deps.isCopying(descriptor.rangeId))
    return new CordilleraError('UNAVAILABLE', { detail, details: { rangesLeft, isCopying } })
  }

  #obstacle(kind: NodeTask['kind'], nodeId: NodeId): string | undefined {
    const state = this.#deps.tryClusterState()
    if (state === undefined) return undefined
    if (kind === 'drain') return drainObstacle(state, nodeId)
    const { verdict, detail } = decideDecommission(state, nodeId)
    return kind === 'decommission' && verdict === 'blocked' ? detail : undefined
  }
}

/** Small beside the moves that the task waits for, so polling adds little to its duration. */
const PAUSE_MS = 200
const MEMBERSHIPS = {
  drain: 'draining',
  undrain: 'member',
  decommission: 'decommissioning',
  recommission: 'member',
} as const satisfies Record<NodeTask['kind'], Membership>

function isHeldOn({ leader, descriptor }: CachedRange, kind: NodeTask['kind'], nodeId: NodeId): boolean {
  return kind === 'drain' ? leader === nodeId : descriptor.replicas.some((replica) => replica.nodeId === nodeId)
}
