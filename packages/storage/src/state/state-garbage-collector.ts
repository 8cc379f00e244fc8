import type { Version } from '@cordillera/base'
import type { Span } from '@cordillera/ranges'
import type { CompactionPlan } from './engine/compaction-planner.js'
import { RANGE_COLUMNS } from './engine/engine-keys.js'
import type { BoundedSpan } from './engine/state-engine.js'
import type { MemtableFlusher, StoreDeps } from './flush/memtable-flusher.js'

/**
 * Frees the space of deleted and replaced values. MVCC garbage collection sweeps their copies from
 * the history, and a compaction drops them from the engine's tables. The host decides when.
 */
export class StateGarbageCollector {
  readonly #deps: StoreDeps
  readonly #flusher: MemtableFlusher

  constructor(deps: StoreDeps, flusher: MemtableFlusher) {
    this.#deps = deps
    this.#flusher = flusher
  }

  /** Whether the engine may contain older versions. */
  get holdsHistory(): boolean {
    return this.#deps.history.mayHaveRecords
  }

  /** Once the safe point has reached this version, the span's replaced values are all garbage. */
  async supersededThrough(span: Span): Promise<Version> {
    const { memtables, history } = this.#deps
    let newest = 0
    for (const key of memtables.unflushedKeys(span)) newest = Math.max(newest, memtables.find(key)?.version ?? 0)
    return Math.max(newest, await this.#deps.reads.track(history.endIn(span)))
  }

  /** Takes a small step of the sweep that flushes run. Returns false at the end of the history. */
  async collectHistory(): Promise<boolean> {
    const { history, writer } = this.#deps
    await writer.enqueue(() => history.collect(writer, true), true)
    return history.isSweeping
  }

  /** Undefined if the engine keeps no dead rows. */
  get compactions(): CompactionPlan | undefined {
    return this.#deps.engine.compactions
  }

  /** Finds the steps that are worth compacting. Call only if {@link compactions} is set. */
  planCompactions(isShort: boolean): Promise<void> {
    return this.#deps.reads.track(this.#deps.engine.compactions!.plan(isShort))
  }

  /** Compacts a step of {@link compactions}. */
  compactStep(step: BoundedSpan): Promise<void> {
    const { engine, reads } = this.#deps
    return reads.track(engine.compact(step)).finally(() => engine.compactions?.onStepEnded(step))
  }

  /** See `StateEngine.compactionBytes`. 0 once closed. */
  get compactionBytes(): number {
    return this.#deps.writer.refusal() === undefined ? this.#deps.engine.compactionBytes() : 0
  }

  /** Flushes, collects the span's obsolete history, and frees its unused disk space. */
  async compact(span: Span): Promise<void> {
    const { engine, expiries, history, reads, writer } = this.#deps
    await this.#flusher.flush(0)
    await reads.track(history.collectAll(span, writer))
    const compactColumns = async (): Promise<void> => {
      for (const { spanOf } of RANGE_COLUMNS) await engine.compact(spanOf(span))
      await expiries.compact()
    }
    await reads.track(compactColumns())
  }
}
