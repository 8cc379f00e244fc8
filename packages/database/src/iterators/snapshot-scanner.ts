import { Cancellation, type Key, type Version } from '@cordillera/base'
import type { KeySpan, ScanPage, ScanPlan } from '@cordillera/ranges'
import type { CallSequencer } from '../calls/call-sequencer.js'
import { type Level, traced } from '../level/guarded-level.js'
import { borrowSnapshot, type IteratorSnapshot, NO_SNAPSHOT, type SnapshotOption } from '../store/database-snapshot.js'
import type { Call, DatabaseStore } from '../store/database-store.js'
import { PAGE_BYTES, type PageSource } from '../store/scan-page-reader.js'
import { isTraced } from '../tracing.js'
import { abort, onAbort } from '../waiting.js'

/** The parts of a database that its iterators use. */
export interface ScanHost {
  readonly db: Level
  /** The span of the keyspace. */
  readonly span: KeySpan
  readonly calls: CallSequencer
  /** Throws unless the database is open. */
  opened(): DatabaseStore
}

export interface ScanOptions extends SnapshotOption {
  readonly span: KeySpan
  readonly reverse: boolean
  readonly values: boolean
  /** See `ScanPlan.acceptsText`. */
  readonly acceptsText: boolean
  /** May be infinite. */
  readonly limit: number
  readonly signal: AbortSignal | undefined
}

/**
 * Holds the snapshot of one iterator, and reads pages at it. Its `signal` and `close()` cancel
 * them.
 */
export class SnapshotScanner implements PageSource {
  readonly #host: ScanHost
  readonly #options: ScanOptions
  readonly #cancellation = new Cancellation()
  #store: DatabaseStore | undefined
  #snapshot: IteratorSnapshot = NO_SNAPSHOT
  #stopListening: (() => void) | undefined

  constructor(host: ScanHost, options: ScanOptions) {
    this.#host = host
    this.#options = options
  }

  get isOpen(): boolean {
    return this.#store !== undefined
  }

  /** True if {@link pause} lets the event loop turn. Otherwise only reading a page does. */
  get isDirect(): boolean {
    return this.#store?.direct !== undefined
  }

  /** Takes the snapshot. Throws unless the database is open. */
  open(): void {
    const options = this.#options
    const { span, limit, signal } = options
    const store = this.#host.opened()
    this.#store = store
    if (limit === 0 || span.start >= span.end) return
    this.#snapshot = borrowSnapshot(options, store) ?? this.#host.calls.snapshotOf(span, this.#cancellation)
    if (signal !== undefined) this.#listenTo(signal)
  }

  read(start: Key, end: Key, limit: number, bytesMax: number): ScanPage | Promise<ScanPage> {
    const at = this.#snapshot.openVersion
    return at === 0
      ? this.#readOnceOpen(start, end, limit, bytesMax)
      : this.#readAt(at, start, end, limit, bytesMax, undefined)
  }

  /** See `DirectReads.pause`. */
  pause(): Promise<void> | undefined {
    return this.#store?.direct?.pause()
  }

  /** `reading` is the end of a read that may still use the snapshot. */
  close(reading: Promise<void> | undefined): Promise<void> | undefined {
    this.#stopListening?.()
    this.#cancel()
    return reading === undefined ? this.#snapshot.close() : this.#closeAfter(reading)
  }

  async #closeAfter(reading: Promise<void>): Promise<void> {
    await reading
    await this.#snapshot.close()
  }

  #listenTo(signal: AbortSignal): void {
    if (signal.aborted) this.#cancel()
    else this.#stopListening = onAbort(signal, () => this.#cancel())
  }

  #cancel(): void {
    abort(this.#cancellation, this.#options.signal?.reason)
  }

  /** The wait for the snapshot counts against the deadline of the page. */
  async #readOnceOpen(start: Key, end: Key, limit: number, bytesMax: number): Promise<ScanPage> {
    const sinceMs = this.#store!.clock.now()
    return this.#readAt(await this.#snapshot.version(this.#cancellation), start, end, limit, bytesMax, sinceMs)
  }

  #readAt(
    at: Version,
    start: Key,
    end: Key,
    limit: number,
    wantedBytes: number,
    sinceMs: number | undefined,
  ): ScanPage | Promise<ScanPage> {
    const { reverse, values } = this.#options
    // A page has one deadline, which a larger one would miss on a slow link.
    const bytesMax = this.#store!.isStandalone ? wantedBytes : PAGE_BYTES
    const plan: ScanPlan = { start, end, reverse, values, limit, bytesMax, at }
    const call = { sinceMs, cancellation: this.#cancellation }
    return isTraced() ? this.#scanTraced(plan, call) : this.#scan(plan, call)
  }

  #scanTraced(plan: ScanPlan, call: Call): Promise<ScanPage> {
    return traced(this.#host.db, 'scan', undefined, async () => this.#scan(plan, call))
  }

  #scan(plan: ScanPlan, call: Call): ScanPage | Promise<ScanPage> {
    const store = this.#store!
    return store.direct?.scan(plan, call, this.#options.acceptsText) ?? store.scan(plan, call)
  }
}
