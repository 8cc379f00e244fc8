import { type Clock, LEADER_BACKOFF_MS_MAX, type NodeId, type Random, type Timer } from '@cordillera/base'
import type { ReplicaDescriptor } from '@cordillera/ranges'
import type { RefusedReply } from '../range-request.js'

/** Short, because a leadership transfer or a split ends within a few round trips. */
const BACKOFF_MIN_MS = 10

/**
 * Where to send the next request, given how the last one ended.
 *
 * - `settle`: the node leads, so send to it freely.
 * - `keep`: nothing new is known about the leader.
 * - `rotate`: back off, then ask another replica.
 * - `stay`: back off, then ask the same node.
 * - `follow`: ask this node at once.
 */
export type LeaderSearchStep = 'settle' | 'keep' | 'rotate' | 'stay' | { readonly follow: NodeId }

export interface LeaderTrackerDeps {
  readonly self: NodeId
  readonly isUp: (node: NodeId) => boolean
  readonly clock: Clock
  readonly random: Random
}

/** In state `ready`, the next request becomes the probe. Node 0 means any replica. */
type State =
  | { readonly kind: 'settled' | 'ready' | 'probing'; readonly node: NodeId }
  | { readonly kind: 'paused'; readonly node: NodeId; readonly timer: Timer }

const UNKNOWN: State = { kind: 'ready', node: 0 }

/**
 * Chooses the node for a range's binary requests.
 *
 * While the leader is known, requests go out freely. After a refusal or a timeout they all wait for
 * a single request, the probe, which avoids a thundering herd. The probe follows hints at once, and
 * otherwise tries the replicas in turn with jittered exponential backoff.
 */
export class LeaderTracker {
  /** Counts pauses and changes of target. The tracker ignores results from earlier tenures. */
  tenure = 0
  /** The tenure in which the target last changed. A pause alone does not change it. */
  targetSince = 0
  readonly #deps: LeaderTrackerDeps
  readonly #onReady: () => void
  #state = UNKNOWN
  /** Nodes that have refused or not answered since the last pause ended. */
  readonly #asked: NodeId[] = []
  #last: NodeId = 0
  #pauses = 0

  /** `onReady` runs when a probe or a pause ends. It must not send synchronously. */
  constructor(deps: LeaderTrackerDeps, onReady: () => void) {
    this.#deps = deps
    this.#onReady = onReady
  }

  /** The node that last answered as leader, or 0 during a search. */
  get settledNode(): NodeId {
    return this.#state.kind === 'settled' ? this.#state.node : 0
  }

  /** The target of the probe in flight, or 0. */
  get probedNode(): NodeId {
    return this.#state.kind === 'probing' ? this.#state.node : 0
  }

  /** Rejects a node that was just asked, because two nodes may name each other as leader. */
  mayFollow(hint: NodeId): boolean {
    return !this.#asked.includes(hint) && this.#deps.isUp(hint)
  }

  /** The node for the next request, or 0 if it must wait for a probe or a pause. */
  target(replicas: readonly ReplicaDescriptor[]): NodeId {
    const { self, isUp } = this.#deps
    const { kind, node } = this.#state
    if (kind === 'probing' || kind === 'paused') return 0
    if (node !== 0 && isUp(node)) return node
    if (kind === 'settled') {
      this.#last = node
      this.#beginTenure(UNKNOWN)
    }
    return chooseTarget({ replicas, self, last: this.#last, asked: this.#asked, isUp })
  }

  onSending(node: NodeId): void {
    if (this.#state.kind === 'ready') this.#state = { kind: 'probing', node }
  }

  /** Must be called for every request, with the node and the tenure in which it was sent. */
  onEnded(next: LeaderSearchStep, node: NodeId, tenure: number): void {
    if (tenure !== this.tenure) return
    const before = this.#state
    if (next === 'settle') {
      if (this.#asked.length > 0) this.#asked.length = 0
      this.#pauses = 0
      if (before.kind !== 'settled') this.#state = { kind: 'settled', node }
    } else if (next === 'keep') {
      if (before.kind === 'probing') this.#state = { kind: 'ready', node }
    } else {
      this.#last = node
      if (!this.#asked.includes(node)) this.#asked.push(node)
      if (typeof next === 'object') this.#beginTenure({ kind: 'ready', node: next.follow })
      else this.#pause(next === 'stay' ? node : 0)
    }
    if (this.#state !== before && this.#state.kind !== 'paused') this.#onReady()
  }

  /** Takes a reliable hint. It ends a pause, unless that node was asked just before the pause. */
  onLearned(node: NodeId): void {
    if (node === 0 || this.#state.node === node) return
    if (this.#state.kind === 'paused' && this.#asked.includes(node)) {
      this.#state = { ...this.#state, node }
      this.targetSince = this.tenure
    } else {
      this.#beginTenure({ kind: 'ready', node })
      this.#onReady()
    }
  }

  /** Takes a weak hint, which counts only if nothing else is known. */
  guess(node: NodeId): void {
    if (this.#state === UNKNOWN) this.#state = { kind: 'ready', node }
  }

  close(): void {
    this.#beginTenure(UNKNOWN)
  }

  #beginTenure(state: State): void {
    if (this.#state.kind === 'paused') this.#state.timer.cancel()
    this.tenure++
    if (state.node === 0 || state.node !== this.#state.node) this.targetSince = this.tenure
    this.#state = state
  }

  #pause(node: NodeId): void {
    const { clock, random } = this.#deps
    const timer = clock.after(backoffMs(this.#pauses++, random.below(1024) / 1023), () => {
      this.#asked.length = 0
      this.#state = { kind: 'ready', node: this.#state.node }
      this.#onReady()
    })
    this.#beginTenure({ kind: 'paused', node, timer })
  }
}

/** Decides where to retry a request that `node` has refused. */
export function stepAfterRefusal(
  { reason, leader }: RefusedReply,
  node: NodeId,
  tracker: Pick<LeaderTracker, 'mayFollow'>,
): LeaderSearchStep {
  if (reason === 'overloaded') return 'stay'
  if (leader === node) return reason === 'closing' || reason === 'no-range' ? 'rotate' : 'stay'
  return leader !== 0 && tracker.mayFollow(leader) ? { follow: leader } : 'rotate'
}

/** `jitter` is between 0 and 1. */
export function backoffMs(earlierPauses: number, jitter: number): number {
  return (Math.min(LEADER_BACKOFF_MS_MAX, BACKOFF_MIN_MS * 2 ** earlierPauses) * (1 + jitter)) / 2
}

export interface LeaderCandidates {
  readonly replicas: readonly ReplicaDescriptor[]
  readonly self: NodeId
  /** The node asked last, or 0. */
  readonly last: NodeId
  readonly asked: readonly NodeId[]
  isUp(node: NodeId): boolean
}

/**
 * Picks a replica when no leader is known: this node first, then the others in turn. Prefers nodes
 * that are up, then voters, then nodes not yet asked. Returns 0 if there are no replicas.
 */
export function chooseTarget(candidates: LeaderCandidates): NodeId {
  const { replicas, self, last, asked } = candidates
  // A node is listed twice while its replica is being replaced. It must still get only one turn.
  const nodes = [...new Set(replicas.map(({ nodeId }) => nodeId))]
  const begin = last === 0 ? nodes.indexOf(self) : nodes.indexOf(last) + 1
  let best: NodeId = 0
  let bestRank = Number.POSITIVE_INFINITY
  for (let i = 0; i < nodes.length; i++) {
    const nodeId = nodes[(Math.max(begin, 0) + i) % nodes.length]!
    const isVoter = replicas.some((replica) => replica.nodeId === nodeId && replica.type === 'voter')
    const rank = (candidates.isUp(nodeId) ? 0 : 4) + (isVoter ? 0 : 2) + (asked.includes(nodeId) ? 1 : 0)
    if (rank < bestRank) {
      best = nodeId
      bestRank = rank
    }
  }
  return best
}
