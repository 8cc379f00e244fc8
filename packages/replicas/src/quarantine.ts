import { type Clock, CordilleraError, type Logger, type NodeId, type RangeId, type ReplicaId } from '@cordillera/base'
import { SYSTEM_RANGE_ID } from '@cordillera/ranges'
import type { RefusedReply } from '@cordillera/rpc'
import type { GroupLog, RaftLog } from '@cordillera/storage'
import { isReadFailure, type ReplicaState, type StateStore } from '@cordillera/storage'
import type { LeadershipMover } from './leadership-mover.js'
import { isAlone } from './open-raft-group.js'
import type { Replica } from './replica.js'

/**
 * Why a replica of this store is in quarantine.
 *
 * - `log-damaged`, `log-missing`: its vote and its acknowledgements may be forgotten.
 * - `state-damaged`: some of its stored data cannot be read, or is gone.
 * - `diverged`: its data differs from that of a majority of its range.
 * - `failed`: a defect stopped it in the middle of its work. After a restart it is tried again.
 * - `given-up`: its range was recovered without it.
 */
export type SilenceReason = 'log-damaged' | 'log-missing' | 'state-damaged' | 'diverged' | 'failed' | 'given-up'

/** A replica in quarantine. */
export interface SilencedReplica {
  readonly state: ReplicaState
  readonly reason: SilenceReason
  /** Its log, unless that is damaged. */
  readonly log?: GroupLog
}

export interface QuarantineDeps {
  readonly nodeId: NodeId
  readonly clock: Clock
  readonly logger: Logger
  readonly log: RaftLog
  readonly state: StateStore
  readonly mover: LeadershipMover
  /** The active replica of the range on this store. */
  replica(rangeId: RangeId): Replica | undefined
  /** Removes the replica from the active ones. */
  leave(replica: Replica): void
  onFatal(error: unknown): void
}

/** Minimum interval between log messages about one damaged replica. */
const LOG_MS = 60_000

/**
 * Contains faults: a damaged replica must not stop its store. A replica in quarantine neither votes
 * nor answers until the other replicas of its range have replaced it.
 */
export class Quarantine {
  readonly byRange = new Map<RangeId, SilencedReplica>()
  /**
   * Replicas with damaged data that are still active. They go into quarantine once their ranges
   * have a quorum without them.
   */
  readonly damaged = new Set<ReplicaState>()
  readonly #deps: QuarantineDeps
  readonly #loggedAtMs = new WeakMap<ReplicaState, number>()

  constructor(deps: QuarantineDeps) {
    this.#deps = deps
  }

  /**
   * Puts a replica in quarantine until it is replaced under a new id. Throws `LOG_DAMAGED` or
   * `STATE_DAMAGED` if it has no peers.
   */
  addDamaged(state: ReplicaState, reason: Exclude<SilenceReason, 'failed' | 'given-up'>): void {
    const { descriptor, replicaId } = state
    const { rangeId } = descriptor
    if (isAlone(state)) {
      const [code, what] =
        reason === 'state-damaged' ? (['STATE_DAMAGED', 'state'] as const) : (['LOG_DAMAGED', 'log'] as const)
      throw new CordilleraError(code, {
        detail: `the ${what} of range ${rangeId} is damaged or missing, and there is no other replica to repair it from`,
      })
    }
    this.#add({ state, reason })
    this.#deps.logger.error('replica-silenced', { rangeId, replicaId, reason })
  }

  /** Entries of its log are damaged. If it has no peers, the store stops. */
  onLogDamaged(replica: Replica, error: CordilleraError): void {
    if (isAlone(replica.state)) this.#deps.onFatal(error)
    else this.#silence(replica, 'log-damaged')
  }

  /**
   * Puts an active replica in quarantine. This is durable when it resolves, because its log is
   * marked as damaged. The range must have a quorum without it.
   */
  async add(rangeId: RangeId, replicaId: ReplicaId, reason: 'diverged' | 'state-damaged'): Promise<void> {
    const replica = this.#deps.replica(rangeId)
    if (replica?.replicaId !== replicaId || replica.isRestoring || isAlone(replica.state)) return
    replica.log.markDamaged()
    this.#silence(replica, reason)
    await this.#deps.log.flush()
  }

  giveUp(replica: Replica): void {
    if (replica.isRestoring) return
    this.#deps.leave(replica)
    this.#add({ state: replica.state, reason: 'given-up', log: replica.log })
  }

  /**
   * Stored data of the replica cannot be read, temporarily or for good. A leader hands its
   * leadership over. The replica stays active for now, because other replicas of the range may be
   * damaged as well. Returns the reason for refusing the reader.
   */
  onUnreadable(replica: Replica, error: CordilleraError): RefusedReply['reason'] {
    const isDamaged = error.code === 'STATE_DAMAGED'
    if (isDamaged) this.#noteDamage(replica.state, error)
    if (replica.core.role !== 'leader') return 'not-leader'
    if (this.#deps.mover.move(replica, 'unhealthy') !== 'impossible') return 'not-ready'
    return isDamaged ? 'damaged' : 'unreadable'
  }

  /**
   * The replica goes into quarantine. Its memory may hold half of a change, so it is never flushed.
   * After a restart, the replica continues from its last flush. The store stops only if the fault
   * concerns all of it.
   */
  onFailed(replica: Replica, error: unknown): void {
    if (replica.isClosed) return
    const { log, state, logger, mover, leave, onFatal } = this.#deps
    const { rangeId } = replica.descriptor
    const isOfReplica = !(error instanceof CordilleraError) || error.code === 'CORRUPT' || isReadFailure(error)
    const isOfStore = !isOfReplica || log.failure !== undefined || state.failure !== undefined
    if (isOfStore || (rangeId === SYSTEM_RANGE_ID && isAlone(replica.state))) {
      onFatal(error)
      return
    }
    const { message, stack } = error instanceof Error ? error : new Error(String(error))
    logger.error('replica-failed', { rangeId, replicaId: replica.replicaId, error: message, stack })
    try {
      state.excludeFromFlushes(replica.state)
      mover.resign(replica)
      leave(replica)
      this.#add({ state: replica.state, reason: 'failed', log: replica.log })
    } catch (second) {
      onFatal(second)
    }
  }

  /** The refusal for requests to a range whose only replica has failed here. */
  refusal(rangeId: RangeId): RefusedReply | undefined {
    const silenced = this.byRange.get(rangeId)
    if (silenced?.reason !== 'failed' || !isAlone(silenced.state)) return undefined
    return { kind: 'refused', reason: 'damaged', leader: this.#deps.nodeId, descriptors: [] }
  }

  /** The replica was destroyed or replaced. */
  forget(state: ReplicaState): void {
    const { rangeId } = state.descriptor
    this.damaged.delete(state)
    if (this.byRange.get(rangeId)?.state === state) this.byRange.delete(rangeId)
  }

  #silence(replica: Replica, reason: 'log-damaged' | 'state-damaged' | 'diverged'): void {
    this.#deps.mover.resign(replica)
    this.#deps.leave(replica)
    this.addDamaged(replica.state, reason)
  }

  #add(silenced: SilencedReplica): void {
    this.damaged.delete(silenced.state)
    this.byRange.set(silenced.state.descriptor.rangeId, silenced)
  }

  #noteDamage(state: ReplicaState, error: CordilleraError): void {
    const { clock, logger } = this.#deps
    if (!isAlone(state)) this.damaged.add(state)
    const nowMs = clock.now()
    if (nowMs - (this.#loggedAtMs.get(state) ?? Number.NEGATIVE_INFINITY) < LOG_MS) return
    this.#loggedAtMs.set(state, nowMs)
    const { replicaId, descriptor } = state
    logger.error('replica-damaged', { rangeId: descriptor.rangeId, replicaId, detail: error.message })
  }
}
