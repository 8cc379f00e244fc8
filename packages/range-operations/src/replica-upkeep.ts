import { CordilleraError, type Logger, type NodeId, type RangeId, type ReplicaId, SweepPace } from '@cordillera/base'
import { compareEpochs, type Descriptor, isFrozen, SYSTEM_RANGE_ID } from '@cordillera/ranges'
import {
  isQuorumOf,
  isSurelyRemoved,
  type KnownDescriptor,
  newestOf,
  type QuarantinedReplica,
  type Replicas,
} from '@cordillera/replicas'
import type { ReplicaState, StateStore } from '@cordillera/storage'
import type { RangeFinder } from './range-finder.js'
import type { ReplicaReplacement } from './replica-replacement.js'

/**
 * Looks after the replicas of this node that take no part, or perhaps should not: those that were silenced, because their log
 * was damaged, are replaced under new ids, and those that are in their range no more are destroyed. Nobody has to ask for it.
 *
 * Whether a replica was removed is asked of the others: its own word, or a single one's, is not enough (see
 * `isSurelyRemoved`). Asked are the nodes of the range as it is known here and, from one round to the next, of what they
 * have told; so one that was away for longer than all whom it knew were in the range finds those who are. Where nobody has the
 * range, it may have become part of another one.
 */
export interface ReplicaUpkeepDeps {
  readonly nodeId: NodeId
  readonly replicas: Replicas
  readonly state: StateStore
  readonly finder: RangeFinder
  readonly logger: Logger
  readonly replacement: Pick<ReplicaReplacement, 'replace'>
}

/** Rounds without a leader after which a replica asks whether it is still in its range. */
const LEADERLESS_ROUNDS = 3
/** Where thousands have no leader, because a cluster starts, asking about all of them would keep them from having one. */
const ASKED_MAX = 32
/** How long to try a replacement before checking that it is still needed. */
const REPLACE_MS = 30_000

export class ReplicaUpkeep {
  readonly #deps: ReplicaUpkeepDeps
  /** What was told of ranges last, newer than what is known here. */
  readonly #reported = new Map<RangeId, KnownDescriptor>()
  readonly #leaderless = new Map<RangeId, number>()
  readonly #replacing = new Set<ReplicaId>()
  /** Those whose turn it was already, when there are more than are asked about in a round. */
  readonly #asked = new Set<ReplicaId>()
  readonly #sweeps = new SweepPace()
  #isAsking = false

  constructor(deps: ReplicaUpkeepDeps) {
    this.#deps = deps
  }

  /** To be called about once a second: one round; nothing happens while the last one is under way. */
  onRound(): void {
    for (const state of this.#deps.replicas.quarantine.damaged) this.#quarantine(state)
    if (!this.#sweeps.isDue(this.#deps.replicas.size)) return
    for (const [rangeId, replicaId] of this.#dead()) this.#replace(rangeId, replicaId)
    if (this.#isAsking) return
    const suspects = this.#takeTurns(this.#suspects())
    if (suspects.length === 0) return
    this.#isAsking = true
    Promise.all(suspects.map((state) => this.#check(state)))
      .catch((error) => this.#onError(error))
      .finally(() => {
        this.#isAsking = false
      })
  }

  /**
   * Puts a replica with damaged data in quarantine, so that it is replaced, as soon as its range
   * has a quorum without it. Until then it votes. If several replicas are damaged, the one with the
   * lowest id goes first, because the range may need the others.
   */
  #quarantine(state: ReplicaState): void {
    const { replicas, finder } = this.#deps
    const { replicaId: own, descriptor } = state
    if (this.#replacing.has(own)) return
    this.#replacing.add(own)
    const { rangeId } = descriptor
    const nodes = descriptor.replicas.map(({ nodeId }) => nodeId)
    finder
      .ask(rangeId, nodes)
      .then((known) => {
        const counts = known.filter(({ replicaId, isDamaged }) => !(isDamaged && replicaId < own))
        const isSpare = isQuorumOf(descriptor, (voter) => counts.some(({ replicaId }) => replicaId === voter))
        return isSpare ? replicas.quarantine.add(rangeId, own, 'state-damaged') : undefined
      })
      .catch((error) => this.#onError(error))
      .finally(() => this.#replacing.delete(own))
  }

  /**
   * Replicas here that their ranges count on, and that will never say anything again: silenced, or destroyed already, to make
   * room for a successor.
   */
  *#dead(): Generator<readonly [RangeId, ReplicaId]> {
    const { replicas, state, nodeId: self } = this.#deps
    for (const [rangeId, { state: silenced, reason }] of replicas.registry.quarantined) {
      if (reason !== 'given-up') yield [rangeId, silenced.replicaId]
    }
    for (const { descriptor, replicaId: own } of replicas.replicas()) {
      for (const { nodeId, replicaId } of descriptor.replicas) {
        const isHere = nodeId === self && replicaId !== own
        if (isHere && !state.replicas.has(replicaId) && !state.mayCreate(replicaId))
          yield [descriptor.rangeId, replicaId]
      }
    }
  }

  /** Those about whom there is something to ask. */
  #suspects(): ReplicaState[] {
    const { replicas } = this.#deps
    // `RecoveryWatch` keeps old replicas of the system range for longer.
    const isKept = ({ state, reason }: QuarantinedReplica): boolean =>
      reason === 'given-up' && state.descriptor.rangeId === SYSTEM_RANGE_ID
    const suspects = [...replicas.registry.quarantined.values()].filter((one) => !isKept(one)).map(({ state }) => state)
    for (const { descriptor, state, core, isMember, isRestoring } of replicas.replicas()) {
      const { rangeId } = descriptor
      const rounds = core.leader === 0 ? (this.#leaderless.get(rangeId) ?? 0) + 1 : 0
      this.#leaderless.set(rangeId, rounds)
      if (!isRestoring && (!isMember || rounds >= LEADERLESS_ROUNDS)) suspects.push(state)
    }
    return suspects
  }

  /** As many as are asked about in one round: the next ones, and after the last the first again. */
  #takeTurns(suspects: readonly ReplicaState[]): readonly ReplicaState[] {
    const waiting = suspects.filter(({ replicaId }) => !this.#asked.has(replicaId))
    if (waiting.length <= ASKED_MAX) {
      this.#asked.clear()
      return waiting
    }
    const next = waiting.slice(0, ASKED_MAX)
    for (const { replicaId } of next) this.#asked.add(replicaId)
    return next
  }

  async #check(state: ReplicaState): Promise<void> {
    const { replicas, logger } = this.#deps
    const { replicaId, descriptor } = state
    const { rangeId } = descriptor
    const reported = this.#reported.get(rangeId)?.descriptor.replicas ?? []
    const nodes = new Set([...descriptor.replicas, ...reported].map(({ nodeId }) => nodeId))
    const known = await this.#deps.finder.ask(rangeId, nodes)
    const newest = newestOf(known)
    const own = { replicaId, descriptor: state.descriptor }
    if (newest !== undefined) this.#reported.set(rangeId, known.find((one) => one.descriptor === newest)!)
    // Those that have missed a merge tell each other that they wait for it.
    const isForgotten = known.every((one) => isFrozen(one.descriptor))
    const isGone = isSurelyRemoved(replicaId, [own, ...known]) || (isForgotten && (await this.#isMergedAway(state)))
    if (!isGone) {
      if (newest === undefined || compareEpochs(newest.epoch, descriptor.epoch) <= 0) await this.#searchElsewhere(state)
      return
    }
    logger.info('replica-removed', { rangeId, replicaId })
    this.#reported.delete(rangeId)
    await replicas.lifecycle.destroy(state)
  }

  /** Nobody who was in the range knows more: they may all have left it. Whoever is in it now is asked the next time. */
  async #searchElsewhere({ replicaId, descriptor: { rangeId, start, epoch } }: ReplicaState): Promise<void> {
    const holder = await this.#deps.finder.findHolder(start)
    if (holder === undefined || holder.rangeId !== rangeId || compareEpochs(holder.epoch, epoch) <= 0) return
    this.#reported.set(rangeId, { replicaId, descriptor: holder })
  }

  /**
   * Whether another range has the first key of this one, in a later version: it keeps that key until it has become part of another
   * one, and is nothing any more then. While the replica here of the one that it waits for has yet to merge with it, or has yet
   * to come to be here, it is needed.
   */
  async #isMergedAway({ descriptor }: ReplicaState): Promise<boolean> {
    const { finder, replicas, state, nodeId: self } = this.#deps
    const { merge, rangeId, start, epoch } = descriptor
    const holder = await finder.findHolder(start)
    if (holder === undefined || holder.rangeId === rangeId || holder.epoch.version <= epoch.version) return false
    if (merge?.kind !== 'frozen') return true
    const left = replicas.replica(merge.leftId) ?? replicas.registry.quarantined.get(merge.leftId)?.state
    if (left !== undefined)
      return (left.descriptor.lastMerge ?? 0) >= merge.attempt && !isAt(left.descriptor, merge.attempt)
    return !holder.replicas.some((place) => place.nodeId === self && state.mayCreate(place.replicaId))
  }

  #replace(rangeId: RangeId, replicaId: ReplicaId): void {
    const { replacement, nodeId, logger } = this.#deps
    if (this.#replacing.has(replicaId)) return
    this.#replacing.add(replicaId)
    replacement
      .replace(rangeId, replicaId, nodeId, REPLACE_MS)
      .then(() => logger.info('replica-replaced', { rangeId, replicaId }))
      .catch((error) => {
        logger.debug('replica-not-replaced', { rangeId, replicaId, detail: String(error) })
        if (!(error instanceof CordilleraError)) this.#onError(error)
      })
      .finally(() => this.#replacing.delete(replicaId))
  }

  /** What the disk refuses stops the store by itself. */
  #onError(error: unknown): void {
    if (error instanceof CordilleraError) this.#deps.logger.debug('upkeep-failed', { detail: String(error) })
    else this.#deps.replicas.onFatal(error)
  }
}

/** Whether the attempt has not ended, as far as the left knows here. */
function isAt({ merge }: Descriptor, attempt: number): boolean {
  return merge !== undefined && merge.kind !== 'frozen' && merge.attempt === attempt
}
