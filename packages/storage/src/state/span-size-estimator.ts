import type { Key } from '@cordillera/base'
import type { Span } from '@cordillera/ranges'
import { COLUMNS, dataSpan } from './engine/engine-keys.js'
import type { MemtableFlusher, StoreDeps } from './flush/memtable-flusher.js'
import { estimateMiddleKey, scanForMiddleKey } from './middle-key.js'

export interface SpanSize {
  /** Before compression, with the recent writes that are in no table yet. */
  readonly bytes: number
  /** The data in tables, before compression. */
  readonly tableBytes: number
  /** The space that the data in tables takes. */
  readonly diskBytes: number
}

/** Long enough for the safe point to pass the newest writes, unless a snapshot holds it back. */
const MIDDLE_KEY_WAIT_MS = 4_000
/** Estimates leave out recent writes, so a span up to this size is read to find its middle. */
const SCANNED_BYTES_MAX = 4 << 20

/** Estimates how large the spans and columns of a store are, and where to split a span. */
export class SpanSizeEstimator {
  readonly #deps: StoreDeps
  readonly #flusher: MemtableFlusher

  constructor(deps: StoreDeps, flusher: MemtableFlusher) {
    this.#deps = deps
    this.#flusher = flusher
  }

  /** The size of the span's flushed data on disk. 0 once closed. */
  approximateBytes(span: Span): Promise<number> {
    if (this.#deps.writer.refusal() !== undefined) return Promise.resolve(0)
    return this.#deps.engine.approximateBytes(dataSpan(span))
  }

  /** Like {@link approximateBytes}, but before compression: what a scan or a snapshot carries. */
  uncompressedBytes(span: Span): Promise<number> {
    if (this.#deps.writer.refusal() !== undefined) return Promise.resolve(0)
    return this.#deps.engine.uncompressedBytes(dataSpan(span))
  }

  /** True while the span's size includes an earlier copy of its range, which is about to be freed. */
  hasDeadCopy(span: Span): boolean {
    return this.#deps.engine.compactions?.hasDeadCopy(dataSpan(span)) === true
  }

  /** A running flush may count twice. */
  async sizeOf(span: Span): Promise<SpanSize> {
    const { engine, memtables } = this.#deps
    const recentBytes = memtables.bytesIn(span) + (await engine.bufferedBytes(dataSpan(span)))
    const [tableBytes, diskBytes] = await Promise.all([this.uncompressedBytes(span), this.approximateBytes(span)])
    return { bytes: tableBytes + recentBytes, tableBytes, diskBytes }
  }

  /** See `StateEngine.bufferEpoch`. */
  bufferEpoch(): Promise<number> {
    return this.#deps.engine.bufferEpoch()
  }

  /** Estimates the tables of each column, and the engine's own log. Reads no rows. 0 once closed. */
  async diskBytes(): Promise<Record<keyof typeof COLUMNS | 'stateLog', number>> {
    const { engine, writer } = this.#deps
    const bytes = { data: 0, history: 0, changes: 0, expiries: 0, idempotency: 0, stateLog: 0 }
    for (const [name, span] of Object.entries(COLUMNS) as [keyof typeof COLUMNS, typeof COLUMNS.data][]) {
      if (writer.refusal() === undefined) bytes[name] = await engine.approximateBytes(span)
      if (writer.refusal() === undefined) bytes.stateLog += Math.round(await engine.bufferedBytes(span))
    }
    return bytes
  }

  /** Estimates the tables of the older versions. Reads no rows. */
  historyBytes(): Promise<number> {
    return this.#deps.reads.track(this.#deps.engine.approximateBytes(COLUMNS.history))
  }

  /** A short bound that roughly halves the span's bytes. Undefined with fewer than two keys. */
  async middleKey(span: Span): Promise<Key | undefined> {
    const { engine, writer, reads, background } = this.#deps
    if ((await this.uncompressedBytes(span)) > SCANNED_BYTES_MAX) {
      writer.assertServing()
      const estimate = await reads.track(estimateMiddleKey(engine, span))
      if (estimate !== undefined) return estimate
    }
    await this.#flusher.flush(MIDDLE_KEY_WAIT_MS)
    return reads.track(scanForMiddleKey(engine, background, span))
  }
}
