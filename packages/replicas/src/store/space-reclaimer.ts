import { type Clock, CordilleraError, type Key, type Logger, type RangeId, type ReplicaId } from '@cordillera/base'
import type { Span } from '@cordillera/ranges'
import type { StateStore } from '@cordillera/storage'
import type { Replica } from '../replica.js'
import type { StoreWatch } from './store-watch.js'

/**
 * Compacts the state database while the disk is short of room, until there is enough.
 *
 * LevelDB keeps deleted and overwritten values until it happens to merge their tables. So the first
 * pass compacts all ranges, and later ones those with new deletes. After each step, it rests for as
 * long as the step took.
 */
export interface SpaceReclaimerParts {
  readonly clock: Clock
  readonly logger: Logger
  readonly state: Pick<StateStore, 'flush' | 'approximateBytes' | 'compactFlushed' | 'compactionBytes' | 'holdsHistory'>
  readonly stores: Pick<StoreWatch, 'isShort' | 'canFlush' | 'freeBytes' | 'isRoomWanted'>
  readonly onFatal: (error: unknown) => void
}

/**
 * How long a flush waits for the safe point on a disk that is short of room. If it did not wait, it
 * would have to write older versions again, and deletes would take room instead of making it.
 */
export const SHORT_PATIENCE_MS = 60_000
/** Neighbouring ranges are compacted together up to this. */
const STEP_BYTES = 64 << 20
/** Pause between two steps, and between two passes. */
const REST_MS_MIN = 500
const REST_MS_MAX = 60_000

export class SpaceReclaimer {
  readonly #parts: SpaceReclaimerParts
  readonly #byRange: ReadonlyMap<RangeId, Pick<Replica, 'replicaId' | 'descriptor' | 'state'>>
  /** The deletes of each replica that a compaction has seen, since the disk became short. */
  #seen = new Map<ReplicaId, number>()
  #isRunning = false
  #restMs = REST_MS_MIN

  constructor(
    parts: SpaceReclaimerParts,
    byRange: ReadonlyMap<RangeId, Pick<Replica, 'replicaId' | 'descriptor' | 'state'>>,
  ) {
    this.#parts = parts
    this.#byRange = byRange
  }

  onTick(): void {
    const { clock, stores, onFatal } = this.#parts
    if (this.#isRunning) return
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
        clock.after(this.#restMs, () => {
          this.#isRunning = false
        })
      })
  }

  /**
   * Whether a replica has deletes that no compaction has seen yet. `unseen` is the count assumed
   * for replicas that were never compacted.
   */
  #hasNew(unseen: number | undefined): boolean {
    for (const { replicaId, state } of this.#byRange.values()) {
      if ((this.#seen.get(replicaId) ?? unseen) !== state.deletes) return true
    }
    return false
  }

  async #pass(): Promise<void> {
    const { clock, logger, state, stores } = this.#parts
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
      await new Promise<void>((resolve) => clock.after(Math.max(REST_MS_MIN, clock.now() - beganAt), resolve))
    }
    // Old snapshots still need the deleted values. Another pass is needed once they are closed.
    this.#restMs = state.holdsHistory ? Math.min(4 * this.#restMs, REST_MS_MAX) : REST_MS_MIN
    if (state.holdsHistory) for (const [replicaId] of deletes) this.#seen.delete(replicaId)
    logger.info('space-reclaimed', { ranges: due.length, before: freeBytes, after: stores.freeBytes })
  }

  #hasRoom(): boolean {
    const { stores, state } = this.#parts
    return stores.canFlush && stores.freeBytes > state.compactionBytes
  }

  /** Ranges from `from` on that are next to each other, as long as they are small. */
  async #nextStep(spans: readonly Span[], from: number): Promise<{ readonly span: Span; readonly to: number }> {
    const { start } = spans[from]!
    let end: Key | null = start
    let bytes = 0
    let to = from
    while (to < spans.length && spans[to]!.start === end && bytes < STEP_BYTES) {
      bytes += await this.#parts.state.approximateBytes(spans[to]!)
      end = spans[to]!.end
      to++
    }
    return { span: { start, end }, to }
  }
}
