import { CordilleraError, type RangeId, type ReplicaId } from '@cordillera/base'
import { SYSTEM_RANGE_ID } from '@cordillera/ranges'
import type { RefusedReply } from '@cordillera/rpc'
import { isReadFailure, type ReplicaState } from '@cordillera/storage'
import type { StoreContext } from './context.js'
import type { LeadershipMover } from './leadership-mover.js'
import { isAlone, isSoleVoter } from './open-raft-group.js'
import type { Replica } from './replica.js'
import type { QuarantinedReplica, ReplicaRegistry } from './replica-registry.js'

interface QuarantineDeps {
  readonly registry: ReplicaRegistry
  readonly leaderships: LeadershipMover
  close(replica: Replica): void
}

/**
 * Minimum interval between log messages about one damaged replica. Every request may hit the
 * damage, and would otherwise log it.
 */
const LOG_MS = 60_000
/** The most characters of an exception in a node's report, which may list thousands of them. */
const EXCEPTION_LENGTH_MAX = 200

/**
 * Contains faults, so that a damaged replica does not stop its store. A quarantined replica neither
 * votes nor answers, and waits for its peers to replace it.
 */
export class ReplicaQuarantine {
  /** Damaged replicas that stay active until their ranges have a quorum without them. */
  readonly damaged = new Set<ReplicaState>()
  readonly #shared: StoreContext
  readonly #deps: QuarantineDeps
  readonly #loggedAtMs = new WeakMap<ReplicaState, number>()

  constructor(shared: StoreContext, deps: QuarantineDeps) {
    this.#shared = shared
    this.#deps = deps
  }

  /**
   * Throws `LOG_DAMAGED` or `STATE_DAMAGED` if the replica needs a repair at the start. That holds
   * for the state of a sole voter, which may be the only copy, and for the log of a replica that is
   * alone. A repair would not find a right half that has never been flushed.
   */
  addDamaged(state: ReplicaState, reason: Exclude<QuarantinedReplica['reason'], 'failed' | 'given-up'>): void {
    const { descriptor, replicaId } = state
    const { rangeId } = descriptor
    const needsRepair = reason === 'state-damaged' ? isSoleVoter(state) : isAlone(state)
    if (needsRepair && this.#shared.stateStore.replicaRecords.isDurable(replicaId)) {
      const [code, what] =
        reason === 'state-damaged' ? (['STATE_DAMAGED', 'state'] as const) : (['LOG_DAMAGED', 'log'] as const)
      throw new CordilleraError(code, {
        detail: `the ${what} of range ${rangeId} is damaged or missing, and there is no other replica to repair it from`,
      })
    }
    this.#add({ state, reason })
    this.#shared.logger.error('replica-quarantined', { rangeId, replicaId, reason })
  }

  onLogDamaged(replica: Replica, error: CordilleraError): void {
    if (isSoleVoter(replica.state)) this.#shared.onFatal(error)
    else this.#resignAndAdd(replica, 'log-damaged')
  }

  onSnapshotLost(replica: Replica): void {
    if (!replica.isClosed) this.#resignAndAdd(replica, 'state-damaged')
  }

  /** Quarantines an active replica, durably. The range must have a quorum without it. */
  async add(rangeId: RangeId, replicaId: ReplicaId, reason: 'diverged' | 'state-damaged'): Promise<void> {
    const replica = this.#deps.registry.active.get(rangeId)
    if (replica?.replicaId !== replicaId || replica.isRestoring || isSoleVoter(replica.state)) return
    replica.log.markDamaged()
    this.#resignAndAdd(replica, reason)
    await this.#shared.log.flush()
  }

  /** Quarantines a replica whose range was recovered without it. */
  giveUp(replica: Replica): void {
    if (replica.isRestoring) return
    this.#deps.close(replica)
    this.#add({ state: replica.state, reason: 'given-up', log: replica.log })
  }

  /**
   * Moves the leadership away after a failed read. The replica stays active for now, because its
   * peers may be damaged too. Returns the reason for refusing the reader.
   */
  onUnreadable(replica: Replica, error: CordilleraError): RefusedReply['reason'] {
    const isDamaged = error.code === 'STATE_DAMAGED'
    // A store that is about to stop refuses all reads, also those of its intact replicas.
    if (isDamaged && this.#shared.stateStore.failure === undefined) this.#noteDamage(replica.state, error)
    if (replica.core.role !== 'leader') return 'not-leader'
    if (this.#deps.leaderships.move(replica, 'unhealthy') !== 'impossible') return 'not-ready'
    return isDamaged ? 'damaged' : 'unreadable'
  }

  /**
   * Quarantines a replica that threw. Its memory may hold half a change, so it is never flushed
   * again, and a restart resumes from its last flush. A fault of the whole store stops the store.
   */
  onFailed(replica: Replica, error: unknown): void {
    if (replica.isClosed) return
    const { log, stateStore, logger, onFatal } = this.#shared
    const { rangeId } = replica.descriptor
    const isReplicaFault = !(error instanceof CordilleraError) || error.code === 'CORRUPT' || isReadFailure(error)
    const isStoreFault = !isReplicaFault || log.failure !== undefined || stateStore.failure !== undefined
    if (isStoreFault || (rangeId === SYSTEM_RANGE_ID && isSoleVoter(replica.state))) {
      onFatal(error)
      return
    }
    const { message, stack } = error instanceof Error ? error : new Error(String(error))
    logger.error('replica-failed', { rangeId, replicaId: replica.replicaId, error: message, stack })
    try {
      stateStore.flusher.exclude(replica.state)
      this.#deps.leaderships.resign(replica)
      this.#deps.close(replica)
      const exception = isReadFailure(error) ? undefined : describeException(error)
      this.#add({ state: replica.state, reason: 'failed', log: replica.log, exception })
    } catch (second) {
      onFatal(second)
    }
  }

  /** The replica was destroyed or replaced. */
  forget(state: ReplicaState): void {
    const { rangeId } = state.descriptor
    this.damaged.delete(state)
    if (this.#deps.registry.quarantined.get(rangeId)?.state === state) this.#deps.registry.quarantined.delete(rangeId)
  }

  #resignAndAdd(replica: Replica, reason: 'log-damaged' | 'state-damaged' | 'diverged'): void {
    this.#deps.leaderships.resign(replica)
    this.#deps.close(replica)
    this.addDamaged(replica.state, reason)
  }

  #add(replica: QuarantinedReplica): void {
    this.damaged.delete(replica.state)
    this.#deps.registry.quarantined.set(replica.state.descriptor.rangeId, replica)
  }

  #noteDamage(state: ReplicaState, error: CordilleraError): void {
    const { clock, logger } = this.#shared
    if (!isSoleVoter(state)) this.damaged.add(state)
    const nowMs = clock.now()
    if (nowMs - (this.#loggedAtMs.get(state) ?? Number.NEGATIVE_INFINITY) < LOG_MS) return
    this.#loggedAtMs.set(state, nowMs)
    const { replicaId, descriptor } = state
    logger.error('replica-damaged', { rangeId: descriptor.rangeId, replicaId, detail: error.message })
  }
}

/** Leaves out control characters, because a message may quote a user's bytes. */
function describeException(error: unknown): string {
  return String(error)
    .slice(0, EXCEPTION_LENGTH_MAX)
    .replace(/\p{Cc}+/gu, ' ')
}
