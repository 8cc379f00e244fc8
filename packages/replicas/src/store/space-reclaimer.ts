import {
  type Clock,
  CordilleraError,
  type Key,
  type Logger,
  type RangeId,
  type ReplicaId,
  sleep,
} from '@cordillera/base'
import type { Span } from '@cordillera/ranges'
import type { StateStore } from '@cordillera/storage'
import type { Replica } from '../replica.js'
import type { StoreMonitor } from './store-monitor.js'

interface SpaceReclaimerDeps {
  readonly clock: Clock
  readonly logger: Logger
  readonly state: Pick<StateStore, 'flush' | 'approximateBytes' | 'compactFlushed' | 'compactionBytes' | 'holdsHistory'>
  readonly stores: Pick<StoreMonitor, 'isShort' | 'canFlush' | 'freeBytes' | 'isRoomWanted'>
  readonly onFatal: (error: unknown) => void
}

/**
 * How long a flush waits for the safe point when space is short. Without the wait it would rewrite
 * old versions, and deletes would use space instead of freeing it.
 */
export const SHORT_PATIENCE_MS = 60_000
/** Adjacent ranges are compacted together up to this size. */
const STEP_BYTES = 64 << 20
const FULL_BYTES = 1 << 20
const PAUSE_MS_MIN = 500
const PAUSE_MS_MAX = 60_000

/**
 * Compacts the state database while the disk is short of space.
 *
 * LevelDB keeps deleted and overwritten values until it happens to merge their tables. The first
 * pass compacts all ranges, and later passes those with new deletes. Each step is followed by a
 * pause at least as long.
 */
export class SpaceReclaimer {
  readonly #deps: SpaceReclaimerDeps
  readonly #byRange: ReadonlyMap<RangeId, Replica>
  /** Each replica's delete count at its last compaction. */
  #seen = new Map<ReplicaId, number>()
  #isRunning = false
  #pauseMs = PAUSE_MS_MIN

  constructor(deps: SpaceReclaimerDeps, byRange: ReadonlyMap<RangeId, Replica>) {
    this.#deps = deps
    this.#byRange = byRange
  }

  onTick(): void {
    const { clock, stores, onFatal } = this.#deps
    if (this.#isRunning) {
      // Another program has filled the disk during the pass, whose next write would stop the store.
      if (stores.freeBytes < FULL_BYTES) stores.isRoomWanted = true
      return
    }
    if (!stores.isShort) {
      if (this.#seen.size > 0) this.#seen = new Map()
      stores.isRoomWanted = false
      return
    }
    const hasRoom = this.#hasRoom()
    stores.isRoomWanted = !hasRoom && this.#hasNew(0)
    if (!hasRoom || !this.#hasNew(undefined)) return
    this.#isRunning = true
    this.#pass()
      .catch((error) => {
        // The state is closed, or reports its failure itself.
        if (!(error instanceof CordilleraError)) onFatal(error)
      })
      .finally(() => {
        clock.after(this.#pauseMs, () => {
          this.#isRunning = false
        })
      })
  }

  /** `unseen` is the delete count assumed for replicas that were never compacted. */
  #hasNew(unseen: number | undefined): boolean {
    for (const { replicaId, state } of this.#byRange.values()) {
      if ((this.#seen.get(replicaId) ?? unseen) !== state.deletes) return true
    }
    return false
  }

  async #pass(): Promise<void> {
    const { clock, logger, state, stores } = this.#deps
    const due = [...this.#byRange.values()]
      .filter((replica) => this.#seen.get(replica.replicaId) !== replica.state.deletes)
      .sort((a, b) => (a.descriptor.start < b.descriptor.start ? -1 : 1))
    const deletes = due.map((replica) => [replica.replicaId, replica.state.deletes] as const)
    // A flush that is already under way for the log keeps its own timeout.
    await state.flush(2 * SHORT_PATIENCE_MS)
    const { freeBytes } = stores
    const spans = due.map(({ descriptor }) => descriptor)
    for (let from = 0; from < due.length && stores.isShort && this.#hasRoom(); ) {
      const { span, to } = await this.#nextStep(spans, from)
      const beganAt = clock.now()
      await state.compactFlushed(span)
      for (const [replicaId, count] of deletes.slice(from, to)) this.#seen.set(replicaId, count)
      from = to
      await sleep(clock, Math.max(PAUSE_MS_MIN, clock.now() - beganAt))
    }
    // Old snapshots still need the deleted values. Another pass is needed once they are closed.
    this.#pauseMs = state.holdsHistory ? Math.min(4 * this.#pauseMs, PAUSE_MS_MAX) : PAUSE_MS_MIN
    if (state.holdsHistory) for (const [replicaId] of deletes) this.#seen.delete(replicaId)
    logger.info('space-reclaimed', { ranges: due.length, before: freeBytes, after: stores.freeBytes })
  }

  #hasRoom(): boolean {
    const { stores, state } = this.#deps
    return stores.canFlush && stores.freeBytes > state.compactionBytes
  }

  async #nextStep(spans: readonly Span[], from: number): Promise<{ readonly span: Span; readonly to: number }> {
    const { start } = spans[from]!
    let end: Key | null = start
    let bytes = 0
    let to = from
    while (to < spans.length && spans[to]!.start === end && bytes < STEP_BYTES) {
      bytes += await this.#deps.state.approximateBytes(spans[to]!)
      end = spans[to]!.end
      to++
    }
    return { span: { start, end }, to }
  }
}
