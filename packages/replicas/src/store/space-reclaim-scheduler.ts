import { type Clock, CordilleraError, type Logger } from '@cordillera/base'
import { isReadFailure, type StateStore } from '@cordillera/storage'
import type { StoreMonitor } from './store-monitor.js'

interface SpaceReclaimSchedulerDeps {
  readonly clock: Clock
  readonly logger: Logger
  readonly stateStore: Pick<StateStore, 'garbageCollector' | 'flush' | 'flusher' | 'sizes' | 'background'>
  readonly storeMonitor: Pick<StoreMonitor, 'isCramped' | 'canFlush' | 'freeBytes' | 'isRoomWanted'>
  readonly onFatal: (error: unknown) => void
}

/**
 * How long a flush waits for the safe point when space is short. Without the wait it would rewrite
 * old versions, and deletes would use space instead of freeing it.
 */
export const LOW_SPACE_FLUSH_WAIT_MS = 60_000
/** A disk with less free space counts as full, and less history than this is not worth freeing. */
const FULL_BYTES = 1 << 20
/** Damage lasts until it is repaired, and every new job would report it again. */
const WARNING_INTERVAL_MS = 600_000
/**
 * `intervalMs` separates two compaction plans, or two sweeps of the history. A pause follows each
 * job. So cleaning takes about an eighth of the time.
 */
const AMPLE = { intervalMs: 15_000, pauseFactor: 7, pauseMsMax: 10_000 }
/** While space is short, writes depend on cleaning, so it may take half of the time or more. */
const SHORT = { intervalMs: 2_000, pauseFactor: 1, pauseMsMax: 500 }

/**
 * Frees the space of dead rows in the state database.
 *
 * A dead value passes up to three stages. A flush writes its deletion, a sweep deletes its copy in
 * the history, and a compaction drops it from LevelDB's tables. These jobs take turns.
 */
export class SpaceReclaimScheduler {
  readonly #deps: SpaceReclaimSchedulerDeps
  /** Each returns undefined if it has nothing to do. */
  readonly #jobs = [this.#tryFlush, this.#tryPlan, this.#tryCompact, this.#trySweep]
  #isRunning = false
  #isSweepUnfinished = false
  #pausedUntilMs = Number.NEGATIVE_INFINITY
  #plannedAtMs = Number.NEGATIVE_INFINITY
  #sweptAtMs = Number.NEGATIVE_INFINITY
  #warnedAtMs = Number.NEGATIVE_INFINITY
  /** Measured only while a sweep does not fit. */
  #historyBytes = 0

  constructor(deps: SpaceReclaimSchedulerDeps) {
    this.#deps = deps
  }

  /** True during a job, and in the pauses between the steps of a longer one. */
  get hasWork(): boolean {
    const { compactions, holdsHistory } = this.#deps.stateStore.garbageCollector
    return this.#isRunning || compactions?.hasSteps === true || (this.#isSweepUnfinished && holdsHistory)
  }

  onTick(): void {
    const { clock, stateStore, storeMonitor } = this.#deps
    const { garbageCollector } = stateStore
    if (this.#isRunning) {
      // Another program has filled the disk during the job, whose next write would wait for it.
      if (storeMonitor.freeBytes < FULL_BYTES) storeMonitor.isRoomWanted = true
      return
    }
    // Most stores have a little history, and that is not worth the ballast.
    const hasHistory = garbageCollector.holdsHistory && this.#historyBytes >= FULL_BYTES
    const hasWork =
      hasHistory || stateStore.flusher.hasUnflushedDeletes || garbageCollector.compactions?.hasSteps === true
    storeMonitor.isRoomWanted = storeMonitor.isCramped && hasWork && !this.#hasRoom
    const nowMs = clock.now()
    for (let tries = 0; tries < this.#jobs.length && !this.#isRunning && nowMs >= this.#pausedUntilMs; tries++) {
      this.#jobs.push(this.#jobs.shift()!)
      const job = this.#jobs.at(-1)!.call(this)
      if (job !== undefined) void this.#await(job, nowMs)
    }
  }

  async #await(job: Promise<unknown>, beganAtMs: number): Promise<void> {
    const { clock, stateStore, logger, onFatal } = this.#deps
    this.#isRunning = true
    await job.catch((error) => {
      if (!(error instanceof CordilleraError)) onFatal(error)
      // After other errors, the state is closed or reports its failure itself.
      if (!isReadFailure(error) || clock.now() - this.#warnedAtMs < WARNING_INTERVAL_MS) return
      this.#warnedAtMs = clock.now()
      logger.warn('cleaning-postponed', { detail: error.message })
    })
    // The ticks end the pause, because a timer this long would delay the exit of the process.
    await stateStore.background.pay('sweep', beganAtMs, 0)
    const { pauseFactor, pauseMsMax } = this.#pauses
    this.#pausedUntilMs = clock.now() + Math.min(pauseFactor * (clock.now() - beganAtMs), pauseMsMax)
    this.#isRunning = false
  }

  #tryFlush(): Promise<unknown> | undefined {
    const { stateStore, storeMonitor } = this.#deps
    if (!storeMonitor.isCramped || !stateStore.flusher.hasUnflushedDeletes || !this.#hasRoom) return undefined
    // A flush that is already under way for the log keeps its own timeout.
    return stateStore.flush(2 * LOW_SPACE_FLUSH_WAIT_MS)
  }

  #tryPlan(): Promise<void> | undefined {
    const { clock, storeMonitor } = this.#deps
    const { garbageCollector } = this.#deps.stateStore
    if (!garbageCollector.compactions?.isPlanDue(storeMonitor.isCramped, this.#isCoolingDown(this.#plannedAtMs)))
      return undefined
    this.#plannedAtMs = clock.now()
    return garbageCollector.planCompactions(storeMonitor.isCramped)
  }

  #tryCompact(): Promise<void> | undefined {
    const { logger } = this.#deps
    const { garbageCollector } = this.#deps.stateStore
    const step =
      garbageCollector.compactions?.hasSteps && this.#hasRoom ? garbageCollector.compactions.takeStep() : undefined
    return step && garbageCollector.compactStep(step).then(() => logger.debug('space-reclaimed', { bytes: step.bytes }))
  }

  /** Flushes sweep too, but a quiet store has few. */
  #trySweep(): Promise<void> | undefined {
    const { clock } = this.#deps
    const { garbageCollector } = this.#deps.stateStore
    if (!garbageCollector.compactions || !garbageCollector.holdsHistory || this.#isCoolingDown(this.#sweptAtMs))
      return undefined
    if (!this.#hasRoom) {
      // The size is only an estimate, and is measured again later.
      this.#measureHistory().catch(() => {})
      return undefined
    }
    this.#historyBytes = 0
    return garbageCollector.collectHistory().then((hasMore) => {
      this.#isSweepUnfinished = hasMore
      if (!hasMore) this.#sweptAtMs = clock.now()
    })
  }

  async #measureHistory(): Promise<void> {
    this.#sweptAtMs = this.#deps.clock.now()
    this.#historyBytes = (await this.#deps.stateStore.sizes.diskBytes()).history
  }

  #isCoolingDown(sinceMs: number): boolean {
    return this.#deps.clock.now() - sinceMs < this.#pauses.intervalMs
  }

  get #pauses(): typeof AMPLE {
    return this.#deps.storeMonitor.isCramped ? SHORT : AMPLE
  }

  get #hasRoom(): boolean {
    const { storeMonitor, stateStore } = this.#deps
    return storeMonitor.canFlush && storeMonitor.freeBytes > stateStore.garbageCollector.compactionBytes
  }
}
