import type { NodeId, RangeId } from '@cordillera/base'
import type { Message } from '@cordillera/raft-core'
import { SYSTEM_RANGE_ID } from '@cordillera/ranges'
import type { RangeReply, SnapshotMessage, TermsRequest } from '@cordillera/rpc'
import type { AwakeGroupTicker } from './awake-group-ticker.js'
import { abandonLeader, abandonSilentLeader } from './campaign-limiter.js'
import type { StoreContext } from './context.js'
import type { LeadershipMover } from './leadership-mover.js'
import type { ReplicaRegistry } from './replica-registry.js'
import type { SnapshotReceiver } from './snapshots/snapshot-receiver.js'
import type { SnapshotSender } from './snapshots/snapshot-sender.js'
import type { LogRetention } from './store/log-retention.js'

interface DispatcherDeps {
  readonly registry: ReplicaRegistry
  readonly awake: AwakeGroupTicker
  readonly sender: SnapshotSender
  readonly receiver: SnapshotReceiver
  readonly retention: LogRetention
  readonly leaderships: LeadershipMover
}

/** Delivers Raft messages, snapshot messages and link events from other nodes. */
export class MessageDispatcher {
  readonly #shared: StoreContext
  readonly #deps: DispatcherDeps

  constructor(shared: StoreContext, deps: DispatcherDeps) {
    this.#shared = shared
    this.#deps = deps
  }

  onRaft(from: NodeId, rangeId: RangeId, message: Message): void {
    const { phase, counts, storeMonitor, throttle } = this.#shared
    if (phase === 'closed') return
    counts.raftMessagesReceived++
    const replica = this.#deps.registry.active.get(rangeId)
    if (replica === undefined || replica.replicaId !== message.to) {
      this.#onMissingReplica(from, rangeId, message)
      return
    }
    // Two draining nodes would pass a leadership back and forth.
    if (message.kind === 'timeout-now' && phase === 'draining') return
    // A returning node campaigns in all its ranges, which would wake them out of turn.
    const isPreVote = message.kind === 'vote-request' && message.pre
    if (isPreVote && replica.core.role === 'leader' && this.#deps.awake.waking.has(replica)) return
    if (!storeMonitor.accepts(replica, message)) return
    // The leader resends dropped entries. A flush may wait for the system range's next safe point.
    const isHeld = throttle.isHoldingWrites && rangeId !== SYSTEM_RANGE_ID
    if (isHeld && message.kind === 'append-request' && message.entries.length > 0) return
    try {
      if (isPreVote) abandonSilentLeader(replica)
      replica.step(message, from)
    } catch (error) {
      replica.onFailed(error)
    }
  }

  /** Only active replicas answer. Any other may have lost a vote, or been replaced. */
  onTerms({ rangeIds }: TermsRequest): RangeReply {
    const { counts } = this.#shared
    counts.raftMessagesReceived++
    counts.raftMessagesSent++
    const peers = rangeIds.map((rangeId) => {
      const replica = this.#deps.registry.active.get(rangeId)
      if (replica === undefined || replica.isClosed) return { replicaId: 0, term: 0 }
      return { replicaId: replica.replicaId, term: replica.term }
    })
    return { kind: 'terms', peers }
  }

  onSnapshot(from: NodeId, message: SnapshotMessage): void {
    if (this.#shared.phase === 'closed') return
    const { sender, receiver } = this.#deps
    if (message.kind === 'snapshot-credit' || message.kind === 'snapshot-ended') sender.onMessage(from, message)
    else receiver.onMessage(from, message)
  }

  onLinkUp(node: NodeId): void {
    const { registry, retention, leaderships, awake } = this.#deps
    retention.onLinkUp(node)
    leaderships.drainingNodes.delete(node)
    for (const replica of registry.active.values()) awake.onLinkUp(replica, node)
  }

  onLinkDown(node: NodeId): void {
    const { registry, sender, receiver } = this.#deps
    for (const replica of registry.active.values()) {
      const { core, descriptor } = replica
      // Other followers must stay quiescent, or they would mistake their leader for a dead one.
      if (replica.leaderNode === node) {
        replica.hasLateTimer = core.quiescent
        replica.wake()
      }
      if (core.role !== 'leader') continue
      for (const { nodeId, replicaId } of descriptor.replicas) if (nodeId === node) core.onPeerUnreachable(replicaId)
      if (!core.quiescent) replica.markDirty()
    }
    sender.onLinkDown(node)
    receiver.onLinkDown(node)
  }

  /** The node's process has ended, so its followers need not wait for an election timeout. */
  onNodeGone(node: NodeId): void {
    for (const replica of this.#deps.registry.active.values()) {
      if (replica.leaderNode === node) abandonLeader(replica)
    }
  }

  /**
   * Handles a message for a replica that a split or a snapshot has yet to create. If the sender is
   * a leader, asks it for a snapshot. A candidate is asked only when it repeats its vote request,
   * because this store may then have skipped the split while holding the deciding vote.
   */
  #onMissingReplica(from: NodeId, rangeId: RangeId, message: Message): void {
    const { registry, receiver } = this.#deps
    const { to, term, kind } = message
    if (!registry.mayCreate(rangeId, to)) return
    const isRepeated = kind === 'vote-request' && registry.pendingVotes.has(to)
    if (kind === 'vote-request') registry.pendingVotes.set(to, { from, message })
    if (!(isRepeated || kind === 'heartbeat' || kind === 'append-request') || receiver.expects(to)) return
    receiver.onRequested(to)
    const { log, links } = this.#shared
    // The log may have outlived a lost state database, before its replica was added to the replica
    // list file.
    const lastIndex = log.groups.get(to)?.lastIndex ?? 0
    links.sendRaft(from, rangeId, { kind: 'snapshot-request', from: to, to: message.from, term, lastIndex })
  }
}
