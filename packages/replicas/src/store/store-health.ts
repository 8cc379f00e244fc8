import { SLOW_SYNC_MS } from '@cordillera/base'

/**
 * The condition of a disk, judged by its sync times and by its flushes.
 *
 * - `slow`: more than about half of the time goes into slow syncs. A leaky bucket measures this:
 *   every slow sync raises its level, and half of the elapsed time drains from it. A store is
 *   also slow while writes have long been waiting for one flush.
 * - `stalled`: the current sync has taken too long.
 * - `dead`: it has taken so long that the store must stop. This is final.
 *
 * To prevent flapping, recovery needs a whole hold period with an empty bucket and some good syncs.
 */
export type StoreCondition = 'healthy' | 'slow' | 'stalled' | 'dead'

/** The thresholds between the values of {@link StoreCondition}. */
export interface StoreHealthLimits {
  /** A longer sync raises the level of the bucket. */
  readonly slowSyncMs: number
  /** The bucket level at which a store is slow. */
  readonly slowLevelMs: number
  /** The age of the current sync at which a store is stalled. */
  readonly stalledSyncMs: number
  /** The age of the current sync at which a store is dead. */
  readonly deadSyncMs: number
  /** How long writes may wait for one flush before the store is slow. */
  readonly stuckFlushMs: number
  /** The hold period doubles with every relapse, up to the maximum. */
  readonly holdMsMin: number
  readonly holdMsMax: number
}

export const defaultStoreHealthLimits: StoreHealthLimits = {
  slowSyncMs: SLOW_SYNC_MS,
  /** One sync just above `slowSyncMs` does not reach this level, but a series does. */
  slowLevelMs: 1_000,
  /**
   * The shortest election timeout. From here on, waiting for the disk costs as much as a new
   * leader.
   */
  stalledSyncMs: 1_000,
  /** Stopping is final, so this is far above the pauses from which a disk usually recovers. */
  deadSyncMs: 30_000,
  /** Overload and LevelDB's compactions also hold writes back, but their flushes end much sooner. */
  stuckFlushMs: 10_000,
  /** A single hiccup costs seconds, while a flapping disk stays without leaders for minutes. */
  holdMsMin: 5_000,
  holdMsMax: 300_000,
}

/** Caps the time counted between two checks, so that a paused process does not report a stall. */
const STEP_MS_MAX = 500
/** The bucket fills only while slow syncs take more than this fraction of the time. */
const LEAK = 0.5
/** Caps the level, in multiples of `slowLevelMs`, so that old trouble drains quickly. */
const LEVELS_MAX = 2
/** One fast sync may be luck. An idle store's probes supply this many within the shortest hold. */
const GOOD_SYNCS_MIN = 3
/** After this many healthy hold periods, new trouble is no longer a relapse. */
const FORGIVEN_HOLDS = 4

export class StoreHealth {
  readonly #limits: StoreHealthLimits
  #condition: StoreCondition = 'healthy'
  #checkedAtMs: number
  /** Observed duration of the current sync. */
  #currentSyncMs = 0
  /** Observed time for which writes have been held back since the last flush ended. */
  #flushWaitMs = 0
  #levelMs = 0
  #goodSinceMs: number
  #goodSyncs = 0
  #holdMs: number
  #recoveredAtMs: number | undefined

  constructor(limits: StoreHealthLimits, nowMs: number) {
    this.#limits = limits
    this.#checkedAtMs = nowMs
    this.#goodSinceMs = nowMs
    this.#holdMs = limits.holdMsMin
  }

  get condition(): StoreCondition {
    return this.#condition
  }

  get holdMs(): number {
    return this.#holdMs
  }

  onSync(durationMs: number): void {
    const { slowSyncMs } = this.#limits
    const seenMs = Math.min(durationMs, this.#currentSyncMs + STEP_MS_MAX)
    this.#currentSyncMs = 0
    if (seenMs < slowSyncMs) this.#goodSyncs++
    else this.#raise(seenMs)
  }

  /**
   * `writingForMs` is the age of the current sync, or 0. `isAwaitingFlush` is true if writes are held
   * back and no flush has ended since the last call. Call at least every `STEP_MS_MAX`.
   */
  check(nowMs: number, writingForMs: number, isAwaitingFlush = false): StoreCondition {
    const stepMs = Math.max(0, nowMs - this.#checkedAtMs)
    this.#checkedAtMs = nowMs
    this.#currentSyncMs =
      writingForMs === 0 ? 0 : Math.min(writingForMs, this.#currentSyncMs + Math.min(stepMs, STEP_MS_MAX))
    this.#levelMs = Math.max(0, this.#levelMs - LEAK * stepMs)
    const { slowSyncMs, slowLevelMs, stuckFlushMs } = this.#limits
    this.#flushWaitMs = isAwaitingFlush ? this.#flushWaitMs + Math.min(stepMs, STEP_MS_MAX) : 0
    if (this.#flushWaitMs >= stuckFlushMs) this.#raise(slowLevelMs)
    // The level does not include the current sync yet.
    const currentSyncMs = this.#currentSyncMs >= slowSyncMs ? this.#currentSyncMs : 0
    if (this.#levelMs > 0 || currentSyncMs > 0) {
      this.#goodSinceMs = nowMs
      this.#goodSyncs = 0
    }
    this.#turn(this.#next(nowMs, this.#levelMs + currentSyncMs >= slowLevelMs), nowMs)
    return this.#condition
  }

  #next(nowMs: number, isSlow: boolean): StoreCondition {
    const { stalledSyncMs, deadSyncMs } = this.#limits
    if (this.#condition === 'dead' || this.#currentSyncMs >= deadSyncMs) return 'dead'
    if (this.#currentSyncMs >= stalledSyncMs) return 'stalled'
    if (this.#condition === 'healthy') return isSlow ? 'slow' : 'healthy'
    const hasRecovered = nowMs - this.#goodSinceMs >= this.#holdMs && this.#goodSyncs >= GOOD_SYNCS_MIN
    return hasRecovered ? 'healthy' : 'slow'
  }

  #turn(next: StoreCondition, nowMs: number): void {
    if (next === this.#condition) return
    const { holdMsMin, holdMsMax } = this.#limits
    if (next === 'healthy') this.#recoveredAtMs = nowMs
    else if (this.#condition === 'healthy' && this.#recoveredAtMs !== undefined) {
      const isRelapse = nowMs - this.#recoveredAtMs < FORGIVEN_HOLDS * this.#holdMs
      this.#holdMs = isRelapse ? Math.min(2 * this.#holdMs, holdMsMax) : holdMsMin
    }
    this.#condition = next
  }

  #raise(slowMs: number): void {
    this.#levelMs = Math.min(this.#levelMs + slowMs, LEVELS_MAX * this.#limits.slowLevelMs)
    this.#goodSinceMs = this.#checkedAtMs
    this.#goodSyncs = 0
  }
}
