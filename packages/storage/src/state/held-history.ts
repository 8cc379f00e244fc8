import type { Key, Version } from '@cordillera/base'
import type { Span, VersionedValue } from '@cordillera/ranges'
import { historySpan } from './engine-keys.js'
import { findHistory, HistoryCollector, hasHistory } from './history.js'
import { isReadFailure, readFailure } from './read-failure.js'
import type { ReplicaCatalog } from './replica-catalog.js'
import type { EngineBatch, StateEngine } from './state-engine.js'
import type { Writers } from './writers.js'

/**
 * Whether an engine holds older versions at all, which makes reads in the past cheap when it does not, and their collection, a
 * part with every flush, while the safe point moves, or all of a span when somebody wants its room.
 */
export class HeldHistory {
  readonly #engine: StateEngine
  readonly #collector = new HistoryCollector()
  /** Where the safe point was when a round of collection last ended: nothing is collected while it stands there. */
  #collectedAt: Version = 0
  #isHeld: boolean

  static async open(engine: StateEngine): Promise<HeldHistory> {
    const snapshot = engine.snapshot()
    try {
      return new HeldHistory(engine, await hasHistory(snapshot))
    } finally {
      await snapshot.close()
    }
  }

  private constructor(engine: StateEngine, isHeld: boolean) {
    this.#engine = engine
    this.#isHeld = isHeld
  }

  /** False: the engine surely holds none. */
  get isHeld(): boolean {
    return this.#isHeld
  }

  /** Some is about to be visible: from then on readers in the past must look for it. */
  onPut(): void {
    this.#isHeld = true
    this.#collector.onPut()
  }

  /** What a snapshot at `at` sees of the key, as of the moment of the call. */
  async find(key: Key, at: Version): Promise<VersionedValue | undefined> {
    const snapshot = this.#engine.snapshot()
    try {
      return await findHistory(snapshot, key, at)
    } finally {
      await snapshot.close()
    }
  }

  /**
   * Adds deletions of versions that no snapshot at or above the safe point can see to the batch. If
   * one of them cannot be read, the rest stays until the safe point moves, so that the flush can go
   * on.
   */
  async collect(batch: EngineBatch, safePoint: Version): Promise<void> {
    if (!this.#isHeld || safePoint === this.#collectedAt) return
    const snapshot = this.#engine.snapshot()
    try {
      const round = await this.#collector.collect(snapshot, batch, safePoint)
      if (round === 'nothing-left') this.#isHeld = false
      if (round !== 'to-be-continued') this.#collectedAt = safePoint
    } catch (error) {
      if (!isReadFailure(readFailure(error))) throw error
      this.#collectedAt = safePoint
    } finally {
      await snapshot.close()
    }
  }

  /** Deletes all of the span's that no snapshot at or above the safe point sees, in several writes: others have their turn in between. */
  async collectAll(span: Span, catalog: ReplicaCatalog, writers: Writers): Promise<void> {
    if (!this.#isHeld) return
    const collector = new HistoryCollector(historySpan(span))
    const collectPart = async (): Promise<boolean> => {
      const snapshot = this.#engine.snapshot()
      try {
        const batch = this.#engine.batch()
        const round = await collector.collect(snapshot, batch, catalog.safePoint)
        // The safe point is durable with what is collected for it.
        const staged = catalog.stage(batch, [])
        await writers.write(batch)
        catalog.commit(staged)
        return round === 'to-be-continued'
      } finally {
        await snapshot.close()
      }
    }
    while (await writers.enqueue(collectPart));
  }
}
