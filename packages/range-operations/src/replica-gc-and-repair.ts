import {
  CordilleraError,
  logInternalError,
  type RangeId,
  type ReplicaId,
  SingleFlight,
  SWEPT_PER_SEC,
  SweepSchedule,
} from '@cordillera/base'
import { compareEpochs, type Descriptor, isFrozen, SYSTEM_RANGE_ID } from '@cordillera/ranges'
import { isQuorumOf, isSurelyRemoved, newestOf, type QuarantinedReplica } from '@cordillera/replicas'
import type { ReplicaState } from '@cordillera/storage'
import { PerKeyTryLock } from './per-key-try-lock.js'
import type { OperationDeps } from './range-leader-rpcs.js'
import type { ReplicaChanger } from './replica-changer.js'

export interface ReplicaGcAndRepairDeps extends OperationDeps {
  readonly replicaChanger: ReplicaChanger
}

/**
 * Rounds without a leader after which a replica asks whether it is still in its range. A usual
 * election ends sooner, and causes no question.
 */
const LEADERLESS_ROUNDS = 3
/** At startup, thousands of ranges lack a leader. Checking them all would delay elections. */
const ASKED_PER_SEC = 32
/** How long to try a replacement before checking that it is still needed. */
const REPLACE_MS = 30_000

/**
 * Replaces this node's quarantined replicas, and destroys those that their range has removed.
 *
 * Only a quorum can confirm a removal (see `isSurelyRemoved`). Each round also asks the nodes named
 * in the last replies, so a replica finds its range even after all its peers have left.
 *
 * CockroachDB's replica GC queue looks the descriptor up in its meta ranges. We have none, so we
 * ask the range's own replicas.
 */
export class ReplicaGcAndRepair {
  readonly #deps: ReplicaGcAndRepairDeps
  /** The latest descriptor that other nodes reported for each replica's range. */
  readonly #reported = new WeakMap<ReplicaState, Descriptor>()
  readonly #leaderless = new WeakMap<ReplicaState, number>()
  readonly #replacing = new PerKeyTryLock<ReplicaId>()
  readonly #asked = new Set<ReplicaId>()
  readonly #sweeps = new SweepSchedule()
  readonly #asking = new SingleFlight<unknown>()

  constructor(deps: ReplicaGcAndRepairDeps) {
    this.#deps = deps
  }

  onRound(): void {
    for (const state of this.#deps.replicas.quarantine.damaged) {
      this.#replacing.run(state.replicaId, () => this.#quarantine(state)).catch((error) => this.#onStoreError(error))
    }
    if (!this.#sweeps.isDue(this.#deps.replicas.size)) return
    for (const [rangeId, replicaId] of this.#dead()) {
      this.#replacing.run(replicaId, () => this.#replace(rangeId, replicaId)).catch((error) => this.#onError(error))
    }
    if (this.#asking.isRunning) return
    const suspects = this.#nextBatch(this.#suspects())
    if (suspects.length === 0) return
    this.#asking
      .run(() => Promise.all(suspects.map((state) => this.#check(state))))
      .catch((error) => this.#onError(error))
  }

  /**
   * Quarantines a replica with damaged data once its range has a quorum without it. Until then it
   * votes. If several are damaged, the lowest id goes first, since the range may need the others.
   */
  async #quarantine({ replicaId: own, descriptor }: ReplicaState): Promise<void> {
    const { replicas, finder } = this.#deps
    const nodes = descriptor.replicas.map(({ nodeId }) => nodeId)
    const known = await finder.fetchDurable(descriptor.rangeId, nodes)
    const staying = known.filter(({ replicaId, isDamaged }) => !(isDamaged && replicaId < own))
    const isSpare = isQuorumOf(descriptor, (voter) => staying.some(({ replicaId }) => replicaId === voter))
    if (isSpare) await replicas.quarantine.add(descriptor.rangeId, own, 'state-damaged')
  }

  /**
   * Members of a range that are quarantined here, or were destroyed to make room for a successor.
   */
  *#dead(): Generator<readonly [RangeId, ReplicaId]> {
    const { replicas, stateStore, nodeId: self } = this.#deps
    for (const [rangeId, { state: quarantined, reason }] of replicas.registry.quarantined) {
      if (reason !== 'given-up') yield [rangeId, quarantined.replicaId]
    }
    for (const { descriptor, replicaId: own } of replicas.replicas()) {
      for (const { nodeId, replicaId } of descriptor.replicas) {
        const isHere = nodeId === self && replicaId !== own
        if (isHere && !stateStore.replicas.has(replicaId) && !stateStore.replicaRecords.mayCreate(replicaId))
          yield [descriptor.rangeId, replicaId]
      }
    }
  }

  /** Replicas that may have been removed. */
  #suspects(): ReplicaState[] {
    const { replicas } = this.#deps
    // `RecoveryDecisionApplier` keeps old replicas of the system range for longer.
    const isKept = ({ state, reason }: QuarantinedReplica): boolean =>
      reason === 'given-up' && state.descriptor.rangeId === SYSTEM_RANGE_ID
    const suspects = [...replicas.registry.quarantined.values()].filter((one) => !isKept(one)).map(({ state }) => state)
    for (const { descriptor, state, core, replicaId, isRestoring } of replicas.replicas()) {
      const rounds = core.leader === 0 ? (this.#leaderless.get(state) ?? 0) + 1 : 0
      this.#leaderless.set(state, rounds)
      // A leaving replica seldom hears that its removal is committed.
      const stays = descriptor.replicas.some(
        (replica) => replica.replicaId === replicaId && replica.type !== 'outgoing',
      )
      if (!isRestoring && (!stays || rounds >= LEADERLESS_ROUNDS)) suspects.push(state)
    }
    return suspects
  }

  /** Picks the next batch, round robin. */
  #nextBatch(suspects: readonly ReplicaState[]): readonly ReplicaState[] {
    const waiting = suspects.filter(({ replicaId }) => !this.#asked.has(replicaId))
    // A store with more replicas sweeps less often.
    const count = ASKED_PER_SEC * Math.max(1, Math.ceil(this.#deps.replicas.size / SWEPT_PER_SEC))
    if (waiting.length <= count) {
      this.#asked.clear()
      return waiting
    }
    const next = waiting.slice(0, count)
    for (const { replicaId } of next) this.#asked.add(replicaId)
    return next
  }

  async #check(state: ReplicaState): Promise<void> {
    const { replicas, logger } = this.#deps
    const { replicaId, descriptor } = state
    const { rangeId } = descriptor
    const reported = this.#reported.get(state)?.replicas ?? []
    const nodes = new Set([...descriptor.replicas, ...reported].map(({ nodeId }) => nodeId))
    const known = await this.#deps.finder.fetchDurable(rangeId, nodes)
    const newest = newestOf(known)
    const own = { replicaId, descriptor: state.descriptor }
    if (newest !== undefined) this.#reported.set(state, newest)
    // Replicas that missed a merge still report the range as frozen.
    const mayBeMerged = known.every((one) => isFrozen(one.descriptor))
    const isGone = isSurelyRemoved(replicaId, [own, ...known]) || (mayBeMerged && (await this.#isMergedAway(state)))
    if (!isGone) {
      if (newest === undefined || compareEpochs(newest.epoch, descriptor.epoch) <= 0) await this.#searchElsewhere(state)
      return
    }
    logger.info('replica-removed', { rangeId, replicaId })
    // A slow deletion must not delay the checks of other replicas.
    replicas.lifecycle.destroy(state).catch((error) => this.#onStoreError(error))
  }

  /** All known peers may have left the range. Finds its current nodes for the next round. */
  async #searchElsewhere(state: ReplicaState): Promise<void> {
    const { rangeId, epoch } = state.descriptor
    await this.#deps.finder.refresh()
    const found = this.#deps.router.descriptorOf(rangeId)
    if (found !== undefined && compareEpochs(found.epoch, epoch) > 0) this.#reported.set(state, found)
  }

  /** True if another, newer range holds this range's first key, which only a merge can cause. */
  async #isMergedAway({ descriptor }: ReplicaState): Promise<boolean> {
    const { finder, router } = this.#deps
    const { merge, rangeId, start, epoch } = descriptor
    // In an outage, thousands of replicas get here. They share the refresh.
    await finder.refresh()
    if (router.descriptorOf(rangeId) !== undefined) return false
    const holder = await finder.findHolder(start)
    if (holder === undefined || holder.rangeId === rangeId || holder.epoch.version <= epoch.version) return false
    return merge?.kind !== 'frozen' || !(await this.#mayApplyMerge(merge.leftId, merge.attempt))
  }

  /**
   * True if this store may yet apply the merge, which needs the frozen replica. Its replica of the
   * left range then lags, or is still to be created by a split or a snapshot.
   *
   * Only the left range counts. One that has taken over the keys since cannot get its replica here
   * before the frozen one has gone.
   */
  async #mayApplyMerge(leftId: RangeId, attempt: number): Promise<boolean> {
    const { finder, replicas, stateStore, nodeId: self } = this.#deps
    const localLeft = (): Descriptor | undefined =>
      (replicas.replica(leftId) ?? replicas.registry.quarantined.get(leftId)?.state)?.descriptor
    const newest = localLeft() ?? (await finder.newestOrAbsent(leftId))
    const local = localLeft()
    if (local !== undefined) return (local.lastMerge ?? 0) < attempt || isRunning(local, attempt)
    return (newest?.replicas ?? []).some(
      ({ nodeId, replicaId }) => nodeId === self && stateStore.replicaRecords.mayCreate(replicaId),
    )
  }

  async #replace(rangeId: RangeId, replicaId: ReplicaId): Promise<void> {
    const { replicaChanger, nodeId, logger } = this.#deps
    try {
      await replicaChanger.replace(rangeId, replicaId, nodeId, REPLACE_MS)
      logger.info('replica-replaced', { rangeId, replicaId })
    } catch (error) {
      logger.debug('replica-not-replaced', { rangeId, replicaId, detail: String(error) })
      if (!(error instanceof CordilleraError)) throw error
    }
  }

  /** A later round tries again. A disk failure stops the store on its own. */
  #onError(error: unknown): void {
    if (error instanceof CordilleraError) this.#deps.logger.debug('replica-check-failed', { detail: String(error) })
    else logInternalError(this.#deps.logger, error, { task: 'check-replicas' })
  }

  /** For the steps that change this store, which a bug may leave half changed. */
  #onStoreError(error: unknown): void {
    if (error instanceof CordilleraError) this.#onError(error)
    else this.#deps.replicas.onFatal(error)
  }
}

function isRunning({ merge }: Descriptor, attempt: number): boolean {
  return merge !== undefined && merge.kind !== 'frozen' && merge.attempt === attempt
}
