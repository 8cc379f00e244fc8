import type { NodeId, RangeId } from '@cordillera/base'
import type { Descriptor } from '@cordillera/ranges'

/**
 * One node's view of the cluster. Nodes balance leaderships themselves while the placement driver
 * is silent. Decision 0002 explains why their transfers terminate.
 */
export interface LeaderPicture {
  readonly self: NodeId
  readonly nowMs: number
  /** Every node with replicas, including this one. */
  readonly nodes: readonly NodeView[]
  readonly led: readonly LedRange[]
}

export interface NodeView {
  readonly nodeId: NodeId
  readonly isUp: boolean
  readonly upSinceMs: number
  /** A draining node gets no leaderships. Its leadership mover hands over those it has. */
  readonly isDraining: boolean
  readonly leaders: number
}

export interface LedRange {
  readonly descriptor: Descriptor
  readonly isTransferring: boolean
  /** How far each follower's durable log lags. Followers with unknown progress are missing. */
  readonly lagEntries: ReadonlyMap<NodeId, number>
}

export interface TransferLimits {
  /** Concurrent transfers from one node. */
  readonly transfersMax: number
  /** How long a node must be up before it gets leaderships. */
  readonly graceMs: number
  readonly lagEntriesMax: number
}

export const defaultTransferLimits: TransferLimits = { transfersMax: 4, graceMs: 5000, lagEntriesMax: 64 }

export type LeaderDecision =
  | { readonly kind: 'transfer'; readonly rangeId: RangeId; readonly to: NodeId }
  | { readonly kind: 'stay'; readonly rangeId: RangeId; readonly reason: StayReason }

export type StayReason =
  | 'is-preferred'
  | 'balanced'
  | 'in-grace'
  | 'behind'
  | 'no-target'
  | 'under-way'
  | 'enough-under-way'

/** The node of the first live voter in the descriptor, or 0 if no voter is live. */
export function preferredLeader(descriptor: Descriptor, liveNodes: ReadonlySet<NodeId>): NodeId {
  for (const { nodeId, type } of descriptor.replicas) if (type === 'voter' && liveNodes.has(nodeId)) return nodeId
  return 0
}

/** Returns one decision for each range that this node leads, sorted by range id. */
export function decideLeaderTransfers(picture: LeaderPicture, limits: TransferLimits): LeaderDecision[] {
  const round = new Round(picture, limits)
  return [...picture.led].sort((a, b) => a.descriptor.rangeId - b.descriptor.rangeId).map((led) => round.decide(led))
}

export function takeTransfers(decisions: readonly LeaderDecision[]): Extract<LeaderDecision, { kind: 'transfer' }>[] {
  return decisions.filter((decision) => decision.kind === 'transfer')
}

/** Counts each decided transfer as done, so that later decisions do not overshoot. */
class Round {
  readonly #picture: LeaderPicture
  readonly #limits: TransferLimits
  readonly #nodes: ReadonlyMap<NodeId, NodeView>
  readonly #live: ReadonlySet<NodeId>
  readonly #leaders: Map<NodeId, number>
  #underWay: number

  constructor(picture: LeaderPicture, limits: TransferLimits) {
    const { nodes, self, led } = picture
    this.#picture = picture
    this.#limits = limits
    this.#nodes = new Map(nodes.map((node) => [node.nodeId, node]))
    // The deciding node is live, whatever the picture says of it.
    const isLive = ({ nodeId, isUp, isDraining }: NodeView): boolean => (isUp || nodeId === self) && !isDraining
    this.#live = new Set(nodes.filter(isLive).map(({ nodeId }) => nodeId))
    this.#leaders = new Map(nodes.map(({ nodeId, leaders }) => [nodeId, leaders]))
    this.#underWay = led.filter(({ isTransferring }) => isTransferring).length
    this.#move(self, 0, this.#underWay)
  }

  decide(led: LedRange): LeaderDecision {
    const { rangeId } = led.descriptor
    if (led.isTransferring) return { kind: 'stay', rangeId, reason: 'under-way' }
    const choice = this.#choosePreferred(led)
    if (typeof choice === 'string') return { kind: 'stay', rangeId, reason: choice }
    if (this.#underWay >= this.#limits.transfersMax) return { kind: 'stay', rangeId, reason: 'enough-under-way' }
    this.#underWay++
    this.#move(this.#picture.self, choice, 1)
    return { kind: 'transfer', rangeId, to: choice }
  }

  #choosePreferred(led: LedRange): NodeId | StayReason {
    const { self } = this.#picture
    const to = preferredLeader(led.descriptor, this.#live)
    if (to === 0) return 'no-target'
    if (to === self) return 'is-preferred'
    if (this.#isInGrace(to)) return 'in-grace'
    if (this.#leadersOf(to) >= this.#leadersOf(self) || this.#isBalanced()) return 'balanced'
    return this.#isCaughtUp(led, to) ? to : 'behind'
  }

  #isBalanced(): boolean {
    const candidates = [...this.#live].filter((nodeId) => !this.#isInGrace(nodeId))
    const counts = candidates.map((nodeId) => this.#leadersOf(nodeId))
    return Math.max(...counts) - Math.min(...counts) < 2
  }

  #isInGrace(nodeId: NodeId): boolean {
    const { self, nowMs } = this.#picture
    return nodeId !== self && nowMs - this.#nodes.get(nodeId)!.upSinceMs < this.#limits.graceMs
  }

  #isCaughtUp(led: LedRange, nodeId: NodeId): boolean {
    const lag = led.lagEntries.get(nodeId)
    return lag !== undefined && lag <= this.#limits.lagEntriesMax
  }

  #leadersOf(nodeId: NodeId): number {
    return this.#leaders.get(nodeId) ?? 0
  }

  #move(from: NodeId, to: NodeId, count: number): void {
    this.#leaders.set(from, this.#leadersOf(from) - count)
    this.#leaders.set(to, this.#leadersOf(to) + count)
  }
}
