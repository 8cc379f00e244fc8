import { ignoreMismatch, type Key, promised, SingleFlight, type Version } from '@cordillera/base'
import { firstEndingAfter, type Span, spanContains, TIMESTAMPS_PER_MS } from '@cordillera/ranges'
import { type NodeContext, openSnapshot } from './node-context.js'

/** Reads already hide expired entries, so the scan only frees space and need not be prompt. */
const EXPIRY_SCAN_INTERVAL_MS = 10_000
/**
 * Replaces that interval while many expiring entries are written, so that less garbage piles up.
 */
const BUSY_INTERVAL_MS = 3_000
/**
 * Half of a record's life. Each scan reads all records, so a more frequent one would mostly find
 * live ones.
 */
const IDEMPOTENCY_SCAN_INTERVAL_MS = 300_000
/**
 * Outlasts an election. A longer wait would hold up the scan, and the next one finds the key
 * anyway.
 */
const TIMEOUT_MS = 5_000
/** A scan checks this many index rows per expiring write. Some of them were checked before. */
const ROWS_PER_WRITE = 4
/**
 * A page grows with the writes that it must keep up with. The maximum bounds the deletes that start
 * at once.
 */
const PAGE_ROWS = { min: 256, max: 16_384 }
/** A caller's time limit is checked between pages, so they must not be much larger. */
const FOREGROUND_PAGE_ROWS = 1_024

/**
 * Frees the disk space of expired entries, which readers already ignore.
 *
 * The leader sends ordinary deletes on the condition that the key does not exist. An expired entry
 * meets that condition and a rewritten one does not, so a stale scan does no harm.
 *
 * Each store drops old idempotency records itself, after a log entry has declared them too old.
 * This class writes such an entry to idle ranges.
 */
export class ExpiredKeyDeleter {
  readonly #deps: NodeContext
  readonly #scan = new SingleFlight()
  #nextMs = 0
  #nextRecordsMs = 0
  /** The callers of {@link deleteNow} that wait for the running scan to give way. */
  #foregroundWaiters = 0

  constructor(deps: NodeContext) {
    this.#deps = deps
  }

  /** The wall clock only triggers a scan. The oracle's timestamp decides what has expired. */
  get isDue(): boolean {
    const { clock, stateStore } = this.#deps
    return stateStore.expiries.earliest <= clock.wallMs() * TIMESTAMPS_PER_MS
  }

  onRound(): void {
    const { clock, stateStore } = this.#deps
    const nowMs = clock.now()
    if (this.#scan.isRunning || nowMs < this.#nextMs) return
    const hasRecords = nowMs >= this.#nextRecordsMs && stateStore.idempotency.earliest < Number.POSITIVE_INFINITY
    if (!this.isDue && !hasRecords) return
    this.#nextMs = nowMs + EXPIRY_SCAN_INTERVAL_MS
    this.#scan.run(() => this.#collect(hasRecords)).catch((error) => this.#onError(error))
  }

  /**
   * Deletes the span's flushed entries that have expired, whichever node leads their ranges. It makes
   * no pauses, and begins no page after `untilMs`. Never rejects: a later scan finds what is left.
   */
  async deleteNow(span: Span, untilMs = Number.POSITIVE_INFINITY): Promise<void> {
    // The index allows one walk at a time.
    this.#foregroundWaiters++
    while (this.#scan.isRunning) await this.#scan.run(async () => {}).catch(() => {})
    this.#foregroundWaiters--
    await this.#scan.run(() => this.#collectNow(span, untilMs)).catch((error) => this.#onError(error))
  }

  async #collectNow(span: Span, untilMs: number): Promise<void> {
    const { clock, stateStore, snapshots } = this.#deps
    const at = await openSnapshot(this.#deps)
    snapshots.close(at, false)
    let from: Key | undefined
    do {
      const page = await stateStore.expiries.expiredKeys(at, from, FOREGROUND_PAGE_ROWS)
      await Promise.all(page.keys.filter((key) => spanContains(span, key)).map((key) => this.#delete(key)))
      from = page.next
    } while (from !== undefined && clock.now() < untilMs)
  }

  #onError(error: unknown): void {
    this.#deps.logger.debug('expired-entries-not-deleted', { error: String(error) })
  }

  async #collect(hasRecords: boolean): Promise<void> {
    const { clock, stateStore, replicas, snapshots } = this.#deps
    const at = await openSnapshot(this.#deps)
    snapshots.close(at, false)
    if (hasRecords) await this.#collectRecords(replicas.idempotencyHorizon.note(at))
    let from: Key | undefined
    let writes = stateStore.expiries.expiringWrites
    let expired: readonly Key[] = []
    const deleteExpired = () => Promise.all(this.#ledHere(expired).map(([, key]) => this.#delete(key)))
    do {
      const owed = ROWS_PER_WRITE * (stateStore.expiries.expiringWrites - writes)
      writes = stateStore.expiries.expiringWrites
      const startMs = clock.now()
      const count = Math.min(PAGE_ROWS.min + owed, PAGE_ROWS.max)
      const [page] = await Promise.all([stateStore.expiries.expiredKeys(at, from, count), deleteExpired()])
      expired = page.keys
      from = page.next
      // While writes outrun the scan, pauses would only make its pages larger.
      if (owed < PAGE_ROWS.min) await stateStore.background.pay('sweep', startMs)
      else this.#nextMs = Math.min(this.#nextMs, startMs + BUSY_INTERVAL_MS)
    } while (from !== undefined && this.#foregroundWaiters === 0)
    // A scan that has given way starts again in a later round.
    if (from !== undefined) this.#nextMs = 0
    await deleteExpired()
  }

  async #collectRecords(tenMinutesAgo: Version): Promise<void> {
    const { clock, stateStore } = this.#deps
    const waiting: Key[] = []
    let from: Key | undefined
    do {
      const page = await stateStore.background.run('sweep', () => stateStore.idempotency.collect(tenMinutesAgo, from))
      waiting.push(...page.waiting)
      from = page.next
    } while (from !== undefined)
    this.#nextRecordsMs = clock.now() + IDEMPOTENCY_SCAN_INTERVAL_MS
    // Deleting a key only if it does not exist adds a log entry without changing any data.
    const onePerRange = new Map(this.#ledHere(waiting))
    await Promise.all(Array.from(onePerRange.values(), (key) => this.#delete(key)))
  }

  /** The keys whose ranges this node leads, each with its range. */
  #ledHere(keys: readonly Key[]): (readonly [Span, Key])[] {
    if (keys.length === 0) return []
    const leaders = [...this.#deps.replicas.replicas()].filter(({ isReadyLeader }) => isReadyLeader)
    const led = leaders.map(({ descriptor }) => descriptor).sort((a, b) => (a.start < b.start ? -1 : 1))
    return keys.flatMap((key) => {
      const range = firstEndingAfter(led, { start: key, end: null })
      return range !== undefined && spanContains(range, key) ? [[range, key] as const] : []
    })
  }

  /** If the delete fails, the next scan finds the key again. */
  #delete(key: Key): Promise<unknown> {
    const { router, clock } = this.#deps
    const deadlineMs = clock.now() + TIMEOUT_MS
    return promised((done) => router.delete(key, deadlineMs, done, { guard: { ifVersion: 0 } })).catch(ignoreMismatch)
  }
}
