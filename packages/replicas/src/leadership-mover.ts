import {
  LEADER_TRANSFER_INTERVAL_MS,
  type NodeId,
  type RangeId,
  type ReplicaId,
  SweepSchedule,
  type Term,
} from '@cordillera/base'
import { SYSTEM_RANGE_ID } from '@cordillera/ranges'
import type { StoreContext } from './context.js'
import type { Replica } from './replica.js'

/**
 * Why a leadership should move, strongest reason first.
 *
 * - `unhealthy`: the disk is slow or full, the links flap, or the replica cannot read its data.
 * - `draining`: the node is shutting down.
 * - `leaving`: the replica is about to be removed from its range.
 * - `operator`: an operator names the next leader.
 */
const REASONS = ['unhealthy', 'draining', 'leaving', 'operator'] as const
type MoveReason = (typeof REASONS)[number]

interface Attempt {
  readonly reason: MoveReason
  readonly term: Term
  readonly to: ReplicaId
  readonly startedAtMs: number
}

/**
 * Starts every leadership transfer of a store, so that transfers never compete. It does not limit
 * their number, because a stalled or draining store must give up all leaderships at once.
 */
export class LeadershipMover {
  /** Peers that have announced a shutdown since their link came up. */
  readonly drainingNodes = new Set<NodeId>()
  readonly #shared: StoreContext
  #attempts = new WeakMap<Replica, Attempt>()
  #wasUnhealthy = false
  /** Counts ticks instead of seconds. */
  readonly #sweeps = new SweepSchedule()

  constructor(shared: StoreContext) {
    this.#shared = shared
  }

  /**
   * Transfers the leadership to the node `target`, or to the best successor. A transfer can fail,
   * so callers repeat the call for as long as they want the move.
   *
   * - `moving`: a transfer is running. If it has a stronger reason, it keeps its own target.
   * - `paused`: the last attempt failed, and it is too early for the next. Or `target` is behind,
   *   or would decline.
   * - `impossible`: the replica does not lead, or no peer can take over.
   */
  move(replica: Replica, reason: MoveReason, target?: NodeId): 'moving' | 'paused' | 'impossible' {
    const { core } = replica
    if (core.role !== 'leader') return 'impossible'
    const last = this.#attempts.get(replica)
    const running = core.transferee === 0 ? undefined : last
    if (running !== undefined && REASONS.indexOf(running.reason) < REASONS.indexOf(reason)) return 'moving'

    // A leadership that returns to an unhealthy replica counts as a failure too. Otherwise two
    // damaged replicas would pass it back and forth without a pause.
    const hasFailed = !running && last?.reason === reason && (last.term === core.term || reason === 'unhealthy')
    const to =
      target === undefined ? this.#successor(replica, reason, hasFailed ? last.to : 0) : replica.replicaOn(target)
    if (to === 0) return 'impossible'
    // A new target restarts the transfer's timeout, and writes stay blocked. An unhealthy leader
    // calls this at every tick and failed read, so it must not follow each change in the ranking.
    if (running?.reason === reason && (running.to === to || reason === 'unhealthy')) return 'moving'

    // The transfer would block writes for an election timeout, and then fail.
    if (target !== undefined && replica.lag.isOverdue(to)) {
      replica.lag.awaitSuccessor(to)
      return 'paused'
    }
    if (target !== undefined && this.#shared.storeMonitor.wouldDecline(replica.descriptor, target)) return 'paused'
    const nowMs = this.#shared.clock.now()
    // A draining node has no time to pause.
    if (hasFailed && reason !== 'draining' && (target === undefined || to === last.to)) {
      if (nowMs - last.startedAtMs < LEADER_TRANSFER_INTERVAL_MS) return 'paused'
      if (reason === 'unhealthy' && !replica.isResponsive(to)) return 'impossible'
    }
    // A transfer blocks proposals, and waits until the successor has all earlier ones.
    if (replica.descriptor.rangeId === SYSTEM_RANGE_ID && core.transferee === 0) this.#shared.oracle.release()
    if (core.transferLeadership(to) === 'refused') return 'impossible'
    if (reason === 'unhealthy' && running?.reason !== reason) this.#shared.storeMonitor.counts.leadershipsShed++
    this.#attempts.set(replica, { reason, term: core.term, to, startedAtMs: nowMs })
    replica.markDirty()
    return 'moving'
  }

  /**
   * Tells a successor to campaign at once, because the leader is about to enter quarantine. There
   * is no time for a transfer. A last heartbeat wakes all followers, in case the successor declines.
   */
  resign(replica: Replica): void {
    const { core, replicaId: from, descriptor } = replica
    if (core.role !== 'leader') return
    const { links } = this.#shared
    const { term } = core
    const successor = this.#successor(replica, 'unhealthy', 0)
    for (const { nodeId, replicaId: to } of descriptor.replicas) {
      if (to === from) continue
      links.sendRaft(nodeId, descriptor.rangeId, { kind: 'heartbeat', from, to, term, commitIndex: 0, quiesce: false })
      if (to === successor) links.sendRaft(nodeId, descriptor.rangeId, { kind: 'timeout-now', from, to, term })
    }
  }

  /**
   * While this store is unhealthy, moves its leaderships away and delays its campaigns, in every
   * range that has a healthy quorum without it. This works with a stalled log, since a transfer
   * needs no sync.
   */
  onTick(replicas: ReadonlyMap<RangeId, Replica>): void {
    const { isUnhealthy } = this.#shared.storeMonitor
    const isDue = isUnhealthy !== this.#wasUnhealthy || (isUnhealthy && this.#sweeps.isDue(replicas.size))
    if (!isDue) return
    if (!isUnhealthy) this.#attempts = new WeakMap()
    for (const replica of replicas.values()) {
      const mayLeave = isUnhealthy && this.#shared.storeMonitor.canLeave(replica.descriptor)
      replica.core.campaignDelayTicks = mayLeave ? 2 * this.#shared.limits.electionTimeoutTicks : 0
      if (mayLeave) this.move(replica, 'unhealthy')
    }
    this.#wasUnhealthy = isUnhealthy
  }

  /** Returns the best connected voter, or 0. `failed` is the target of the last failed attempt. */
  #successor(replica: Replica, reason: MoveReason, failed: ReplicaId): ReplicaId {
    const { core, descriptor } = replica
    const candidates = descriptor.replicas.flatMap(({ replicaId, nodeId, type }) => {
      if (nodeId === this.#shared.nodeId || type === 'learner' || !this.#shared.links.isUp(nodeId)) return []
      const isHealthy = this.#shared.storeMonitor.isHealthy(nodeId)
      if (reason === 'unhealthy' && !isHealthy) return []
      const progress = core.progressOf(replicaId)
      // Most important first. The longest log breaks a tie.
      const merits = [
        !this.drainingNodes.has(nodeId),
        isHealthy,
        replica.isResponsive(replicaId),
        !replica.lag.isOverdue(replicaId),
        replicaId !== failed,
        replicaId === core.transferee,
      ]
      const score = merits.reduce((sum, merit) => 2 * sum + Number(merit), 0)
      return { replicaId, score, matchIndex: progress?.matchIndex ?? 0 }
    })
    return candidates.sort((a, b) => b.score - a.score || b.matchIndex - a.matchIndex)[0]?.replicaId ?? 0
  }
}
