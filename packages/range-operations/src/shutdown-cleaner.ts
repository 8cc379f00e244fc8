import { waitAtMost } from '@cordillera/base'
import type { AbandonedTransactionResolver } from './abandoned-transaction-resolver.js'
import { awaitSafePoint } from './await-safe-point.js'
import type { ExpiredKeyDeleter } from './expired-key-deleter.js'
import type { NodeContext } from './node-context.js'

interface ShutdownCleanerDeps extends NodeContext {
  readonly abandoned: Pick<AbandonedTransactionResolver, 'finishNow'>
  readonly expired: Pick<ExpiredKeyDeleter, 'isDue' | 'deleteNow'>
}

const MIB = 1 << 20
const ALL_KEYS = { start: '', end: null }
/**
 * The time that a run may spend on cleaning. It grows with the run's writes, faster than the time
 * that removing them takes.
 */
const TIME_LIMIT = { msMin: 250, bytesPerMs: 2 << 10, msMax: 3_000 }
/** Other processes and open snapshots can hold the safe point back for much longer. */
const SAFE_POINT_WAIT_MS = 250
/** Less is left to the flush that closes the store, which needs no further sync. */
const WORTHWHILE_BYTES = { writes: MIB, deletes: 16 << 10, history: MIB }
/** A start knows only the writes that an unclosed run has left in the log, so it allows more. */
const START_MS_MIN = 1_000

/**
 * Cleans the store of a standalone node at the end of a run, because the background jobs need
 * seconds to begin. It runs the same jobs, without their pauses and for a limited time.
 */
export class ShutdownCleaner {
  readonly #deps: ShutdownCleanerDeps
  readonly #wasClosed: boolean

  /** Call before the replicas append to their logs. */
  constructor(deps: ShutdownCleanerDeps) {
    this.#deps = deps
    // Closing flushes all entries.
    this.#wasClosed = [...deps.replicas.replicas()].every(({ log, state }) => log.lastIndex <= state.flushedIndex)
  }

  /** Call once the log is replayed. Cleans for the previous run if that ended without closing. */
  async afterStart(): Promise<void> {
    if (!this.#wasClosed) await this.#clean(START_MS_MIN)
  }

  beforeClose(): Promise<void> {
    this.#deps.stateStore.expectClose()
    return this.#clean(TIME_LIMIT.msMin)
  }

  /** Begins no step after the run's time limit. Never rejects: a later run does the rest. */
  async #clean(msMin: number): Promise<void> {
    const { clock, stateStore, logger } = this.#deps
    const writtenBytes = stateStore.stats.bytesFlushed + stateStore.flusher.unflushedBytes
    const limitMs = Math.min(msMin + writtenBytes / TIME_LIMIT.bytesPerMs, TIME_LIMIT.msMax)
    const startMs = clock.now()
    try {
      // The deletes get only half of the time, or a backlog of them would never be compacted.
      await this.#delete(startMs + limitMs / 2)
      await this.#dropOldVersions(startMs + limitMs)
      await this.#compact(startMs + limitMs)
    } catch (error) {
      logger.debug('run-not-cleaned', { error: String(error) })
    }
  }

  async #delete(untilMs: number): Promise<void> {
    const { clock, stateStore, replicas, abandoned, expired } = this.#deps
    if (!this.#hasRoom) return
    await waitAtMost(clock, untilMs - clock.now(), abandoned.finishNow())
    if (expired.isDue) await expired.deleteNow(ALL_KEYS, untilMs)
    await stateStore.changes.collect(replicas.storeMonitor.isShort)
  }

  /** Unless the safe point has passed its writes, a flush copies each value that they replace. */
  async #dropOldVersions(untilMs: number): Promise<void> {
    const { clock, stateStore, replicas } = this.#deps
    const { writes, deletes, history } = WORTHWHILE_BYTES
    const hasWrites = stateStore.flusher.unflushedBytes >= (stateStore.flusher.hasUnflushedDeletes ? deletes : writes)
    const hasHistory = stateStore.garbageCollector.holdsHistory && (await stateStore.sizes.historyBytes()) >= history
    if (!(hasWrites || hasHistory) || !this.#hasRoom) return
    const hasPassed = await awaitSafePoint(this.#deps, ALL_KEYS, Infinity, clock.now() + SAFE_POINT_WAIT_MS)
    if (!hasPassed && replicas.storeMonitor.isShort) return
    await stateStore.flush()
    replicas.retention.compactFlushed()
    while (
      stateStore.garbageCollector.holdsHistory &&
      clock.now() < untilMs &&
      (await stateStore.garbageCollector.collectHistory())
    );
  }

  async #compact(untilMs: number): Promise<void> {
    const { clock, stateStore, replicas } = this.#deps
    const { compactions } = stateStore.garbageCollector
    const mayGoOn = (): boolean => clock.now() < untilMs && this.#hasRoom
    if (compactions === undefined || !mayGoOn() || !(await compactions.isPlentiful())) return
    await stateStore.garbageCollector.planCompactions(replicas.storeMonitor.isShort)
    // Planning can use up the time. Without a first step, every run would then plan in vain.
    do {
      const step = compactions.takeStep()
      if (step === undefined) return
      await stateStore.garbageCollector.compactStep(step)
    } while (mayGoOn())
  }

  get #hasRoom(): boolean {
    const { stateStore, replicas } = this.#deps
    return (
      replicas.storeMonitor.canFlush && replicas.storeMonitor.freeBytes > stateStore.garbageCollector.compactionBytes
    )
  }
}
