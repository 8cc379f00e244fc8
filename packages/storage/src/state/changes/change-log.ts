import {
  type Clock,
  hasCode,
  isPromise,
  type Logger,
  NO_BYTES,
  nextTurn,
  Slab,
  type Version,
  WATCH_HISTORY_MS_MIN,
} from '@cordillera/base'
import {
  byVersionAndKey,
  type Change,
  type ChangeRecording,
  changeBytes,
  type KeySpan,
  type MvccWrite,
  type SpanSince,
  spanAt,
  spansOverlap,
  subtractSpans,
  TIMESTAMPS_PER_MS,
  WATCH_HISTORY,
  withValue,
} from '@cordillera/ranges'
import type { ChecksummedEngine } from '../engine/checksummed-engine.js'
import { CHANGE_MANIFEST_KEY, CHANGES } from '../engine/engine-keys.js'
import type { EngineWriteQueue } from '../engine/engine-write-queue.js'
import { readFailure } from '../engine/read-failure.js'
import type { EngineBatch } from '../engine/state-engine.js'
import type { InFlightReadTracker } from '../in-flight-read-tracker.js'
import type { MemtableList } from '../memtable/memtable-list.js'
import type { ReplicaCatalog, ReplicaState } from '../replica-catalog.js'
import {
  type ChangeLimits,
  type ChangeManifest,
  decodeManifest,
  encodeManifest,
  type FormerSpan,
} from './change-manifest.js'
import type { RecentExpiryTracker } from './recent-expiry-tracker.js'
import { SortedChangeRun } from './sorted-change-run.js'

interface ChangeLogDeps {
  readonly engine: ChecksummedEngine
  readonly catalog: ReplicaCatalog
  readonly writer: EngineWriteQueue
  readonly reads: InFlightReadTracker
  readonly memtables: MemtableList
  readonly recentExpiries: RecentExpiryTracker
  readonly clock: Clock
  readonly logger: Logger
}

export interface ChangeLogQuery {
  /** A span list that is not empty. */
  readonly spans: readonly SpanSince[]
  readonly through: Version
  readonly values: boolean
  /** The result ends with the version that reaches this size. */
  readonly bytesMax: number
}

/** The manifest lists these spans and is rewritten as a whole, so only the newest are kept. */
const FORMER_SPANS_MAX = 4_096
/** Every flush rewrites the list of runs. Beyond this many, {@link ChangeLog.keepAfter} gives way. */
const KEPT_RUNS_MAX = 4_096
/**
 * History is removed in whole runs, so they must not be large. Smaller ones would lengthen the list
 * that every flush rewrites.
 */
const RUN_BYTES = 1 << 20
/**
 * Small values share one allocation. It is small beside a run, because any one value keeps it
 * alive.
 */
const SLAB_BYTES = 64 << 10
/** A read searches about 4 MiB of changes before it lets other work run. */
const RUNS_PER_TURN = 4
/** Bounds the time of a read that finds few changes. The reader asks again for the rest. */
const RUNS_PER_READ = 64
/** After a restart or a jump of the clock, watches have this long to catch up. */
const GRACE_MS = 60_000
/** Processes that never live through the grace period still remove runs that are this overdue. */
const OVERDUE_MS_MAX = 86_400_000

/** The history that watches read: a {@link ChangeLog} without the methods that flushes call. */
export interface RecordedChanges {
  /** Call after `StateStore.apply` if the range records. `before` is its previous recording. */
  record(
    replica: ReplicaState,
    before: ChangeRecording | undefined,
    writes: Iterable<MvccWrite>,
    changes: readonly Change[],
  ): void
  /**
   * Returns changes in the order of their versions, and the version at which it stopped. Check
   * {@link completeThrough} afterwards, because runs may be removed or found damaged meanwhile.
   */
  read(query: ChangeLogQuery): Promise<{ changes: Change[]; through: Version }>
  /** How far the span's changes after `since` are unbroken: from `since` itself to Infinity. */
  completeThrough(span: SpanSince, gaps?: ChangeManifest['gaps']): Version
  /** True if changes after this version may have been removed for their age or size. */
  isCollected(since: Version): boolean
  /** The history that outlives its replicas. */
  readonly formerSpans: readonly FormerSpan[]
  /** Call before removing a healthy replica. Its successor gets no changes with its snapshot. */
  keepHistoryOf(replica: ReplicaState): void
  /** The age and size beyond which changes are removed. */
  limits: ChangeLimits
  /** Exempts the later changes from the limit of age. It is stored with the next changes. */
  keepAfter(version: Version): void
  /** Removes the runs beyond the limits. A store that is short of space keeps only the newest. */
  collect(isShort: boolean): Promise<void>
  /** Changes added since opening. */
  readonly added: number
  /** The size of all changes that are kept. */
  readonly bytes: number
  /** The size of the runs that a watch needs to resume at this version. */
  bytesAfter(version: Version): number
}

/**
 * The recent changes in the recorded spans of all replicas of a store.
 *
 * A change is durable no later than the applied index of its entry. So the log has every recorded
 * change that a replica has applied, except where {@link completeThrough} says otherwise. It stores
 * sorted runs, because a row per change would cost LevelDB a put and a delete for every write.
 */
export class ChangeLog implements RecordedChanges {
  added = 0
  /** The memory of the changes that no flush has taken yet. */
  bytesToFlush = 0
  readonly #deps: ChangeLogDeps
  readonly #manifest: ChangeManifest
  readonly #openedAtMs: number
  /** The spans of replicas whose removal is running. Their last changes may not be durable yet. */
  readonly #leaving = new Map<ReplicaState, readonly FormerSpan[]>()
  #nextId: number
  #open: SortedChangeRun | undefined
  #openSinceMs = 0
  #frozen: readonly SortedChangeRun[] = []
  #frozenBytes = 0
  readonly #slab = new Slab(SLAB_BYTES)
  /** The manifest was lost, so rows may exist that no run owns. */
  #hasOrphans = false
  #isCollecting = false

  constructor(deps: ChangeLogDeps) {
    this.#deps = deps
    this.#openedAtMs = deps.clock.now()
    this.#manifest = this.#tryReadManifest() ?? this.#newManifest()
    this.#nextId = (this.#manifest.runs.at(-1)?.id ?? 0) + 1
  }

  get limits(): ChangeLimits {
    return this.#manifest.limits
  }

  set limits(limits: ChangeLimits) {
    this.#manifest.limits = limits
  }

  keepAfter(version: Version): void {
    this.#manifest.keptAfter = version
  }

  get unflushedBytes(): number {
    return this.bytesToFlush + this.#frozenBytes
  }

  get bytes(): number {
    return this.#manifest.runs.reduce((sum, run) => sum + run.bytes, 0)
  }

  bytesAfter(version: Version): number {
    return this.#manifest.runs.reduce((sum, run) => sum + (run.newest > version ? run.bytes : 0), 0)
  }

  record(
    replica: ReplicaState,
    before: ChangeRecording | undefined,
    writes: Iterable<MvccWrite>,
    changes: readonly Change[],
  ): void {
    const { memtables, recentExpiries } = this.#deps
    const spans = replica.metadata.recording?.spans ?? []
    this.#add(changes)
    for (const { key, expiresAt } of writes) {
      if (expiresAt !== undefined && spanAt(spans, key) !== undefined) recentExpiries.add(key, expiresAt)
    }
    if (spans === before?.spans) return
    for (const added of subtractSpans(spans, before?.spans ?? [])) {
      for (const key of memtables.unflushedKeys(added)) {
        const expiresAt = memtables.find(key)?.expiresAt
        if (expiresAt !== undefined) recentExpiries.add(key, expiresAt)
      }
    }
  }

  #add(changes: readonly Change[]): void {
    for (const change of changes) {
      const run = this.#open ?? this.#openRun()
      run.add(withValue(change, this.#copy(change.value)))
      this.bytesToFlush += changeBytes(change)
      if (run.bytes >= RUN_BYTES) this.#seal()
    }
    this.added += changes.length
  }

  get formerSpans(): readonly FormerSpan[] {
    return [...this.#leaving.values(), this.#manifest.former].flat()
  }

  keepHistoryOf(replica: ReplicaState): void {
    const { rangeId } = replica.descriptor
    const kept = (replica.metadata.recording?.spans ?? []).map(({ start, end, since }) => {
      const span = { start, end }
      const gaps = this.#manifest.gaps.filter((gap) => spansOverlap(gap, span))
      return { start, end, since, through: appliedThrough(replica, span), rangeId, gaps }
    })
    if (kept.length > 0) this.#leaving.set(replica, kept)
  }

  /** Call with the batch that removes a replica, after its changes were flushed. */
  putHistoryOf(batch: EngineBatch, replica: ReplicaState): void {
    const kept = this.#leaving.get(replica)
    if (kept === undefined) return
    this.#leaving.delete(replica)
    this.#manifest.former = [...kept, ...this.#manifest.former].slice(0, FORMER_SPANS_MAX)
    this.#putManifest(batch)
  }

  isCollected(since: Version): boolean {
    return since < this.#manifest.collected
  }

  completeThrough(span: SpanSince, gaps = this.#manifest.gaps): Version {
    if (this.isCollected(span.since)) return span.since
    let through = Number.POSITIVE_INFINITY
    for (const gap of gaps) {
      if (gap.through > span.since && spansOverlap(gap, span)) through = Math.min(through, gap.since)
    }
    return Math.max(through, span.since)
  }

  async read(query: ChangeLogQuery): Promise<{ changes: Change[]; through: Version }> {
    const { spans, values, bytesMax } = query
    let { through } = query
    const since = spans.reduce((least, span) => Math.min(least, span.since), through)
    const runs = this.#manifest.runs.filter(({ newest }) => newest > since).sort((a, b) => a.oldest - b.oldest)
    const changes: Change[] = []
    let bytes = 0
    let cutAtBytes = bytesMax
    for (const [i, run] of runs.entries()) {
      if (i >= RUNS_PER_READ && run.oldest - 1 > since) through = Math.min(through, run.oldest - 1)
      if (run.oldest > through) break
      if (i > 0 && i % RUNS_PER_TURN === 0) await nextTurn(this.#deps.clock)
      const found = this.#find(run, spans)
      for (const change of isPromise(found) ? await found : found) {
        if (change.version > through) continue
        changes.push(values ? change : withValue(change, NO_BYTES))
        bytes += changeBytes(changes.at(-1)!)
      }
      if (bytes < cutAtBytes) continue
      through = cut(changes, through, bytesMax)
      cutAtBytes = 4 * bytes
    }
    return { changes, through: cut(changes, through, bytesMax) }
  }

  /** Sets the current changes aside for a flush. */
  freeze(): void {
    this.#seal()
    this.#frozen = this.#manifest.runs.filter(({ blocks }) => blocks === 0)
    this.#frozenBytes = this.bytesToFlush
    this.bytesToFlush = 0
  }

  /** Call with the first batch of the flush, if {@link hasFrozen}. */
  async putFrozen(batch: EngineBatch, endSlice: () => Promise<void>): Promise<void> {
    const { engine, catalog } = this.#deps
    if (this.#hasOrphans) await engine.deleteSpan(batch, CHANGES)
    this.#hasOrphans = false
    for (const run of this.#frozen) {
      run.put(batch, catalog.protocol.current)
      // Yield only while new changes arrive at less than half the speed of the flush.
      if (2 * this.bytesToFlush < this.#frozenBytes) await endSlice()
    }
    this.#removeRuns(batch, this.#countObsolete(this.limits.watchHistoryBytesMax))
  }

  get hasFrozen(): boolean {
    return this.#frozen.length > 0
  }

  onFlushed(): void {
    for (const run of this.#frozen) run.onStored()
    this.#frozen = []
    this.#frozenBytes = 0
  }

  /** Call with the batch that completes a Raft snapshot, which brings no changes along. */
  putGap(batch: EngineBatch, { spans, lastChange }: ChangeRecording, replaced: ReplicaState | undefined): void {
    const span = { start: spans[0]!.start, end: spans.at(-1)!.end }
    const since = replaced === undefined ? 0 : appliedThrough(replaced, span)
    if (lastChange <= Math.max(since, this.#manifest.collected)) return
    this.#manifest.gaps.push({ since, through: lastChange, ...span })
    this.#putManifest(batch)
  }

  collect(isShort: boolean): Promise<void> {
    return this.#deps.reads.track(this.#collect(isShort))
  }

  async #collect(isShort: boolean): Promise<void> {
    const { engine, writer, clock } = this.#deps
    if (clock.now() - this.#openSinceMs >= this.limits.watchHistoryMs / 4) this.#seal()
    const bytesMax = isShort ? 0 : this.limits.watchHistoryBytesMax
    if (this.#isCollecting || this.#countObsolete(bytesMax) === 0) return
    this.#isCollecting = true
    await writer.enqueue(async () => {
      const batch = engine.batch()
      this.#removeRuns(batch, this.#countObsolete(bytesMax))
      await writer.write(batch)
    }, true)
    this.#isCollecting = false
  }

  #countObsolete(bytesMax: number): number {
    const { clock } = this.#deps
    const { watchHistoryMs } = this.limits
    const { runs, keptAfter } = this.#manifest
    let { bytes } = this
    let count = 0
    for (const run of runs) {
      if (run === this.#open) break
      const isInherited = run.sealedAtMs === undefined
      const keptMs = clock.now() - (run.sealedAtMs ?? this.#openedAtMs)
      const overdueMs = clock.wallMs() - run.newest / TIMESTAMPS_PER_MS - watchHistoryMs
      const isOld =
        keptMs >= watchHistoryMs || (keptMs >= GRACE_MS && overdueMs > 0) || (isInherited && overdueMs > OVERDUE_MS_MAX)
      const isSurplus = bytes > bytesMax && (isInherited || keptMs >= WATCH_HISTORY_MS_MIN)
      const isKept = keptAfter > 0 && run.newest > keptAfter && runs.length - count <= KEPT_RUNS_MAX
      if ((isKept || !isOld) && !isSurplus) break
      bytes -= run.bytes
      count++
    }
    return count
  }

  #removeRuns(batch: EngineBatch, count: number): void {
    for (const run of this.#manifest.runs.splice(0, count)) {
      this.#giveUp(run)
      if (run.blocks === 0) this.bytesToFlush -= run.bytes
      else run.delete(batch)
    }
    this.#putManifest(batch)
  }

  #giveUp({ newest }: SortedChangeRun): void {
    this.#manifest.collected = Math.max(this.#manifest.collected, newest)
  }

  #find(run: SortedChangeRun, spans: readonly SpanSince[]): readonly Change[] | Promise<readonly Change[]> {
    if (!this.#isReadable(run)) return []
    const found = run.find(this.#deps.engine, spans)
    if (!isPromise(found)) return found
    return found.catch((error) => {
      // The run may have been removed between two of its rows.
      if (!this.#isReadable(run)) return []
      if (!hasCode(readFailure(error), 'STATE_DAMAGED')) throw readFailure(error)
      this.#deps.logger.warn('watch-history-damaged', { error: String(error) })
      this.#giveUp(run)
      return []
    })
  }

  /** Throws if the store has failed or closed. */
  #isReadable(run: SortedChangeRun): boolean {
    this.#deps.writer.assertServing()
    return run.newest > this.#manifest.collected
  }

  #openRun(): SortedChangeRun {
    this.#open = new SortedChangeRun(this.#nextId++)
    this.#openSinceMs = this.#deps.clock.now()
    this.#manifest.runs.push(this.#open)
    return this.#open
  }

  #seal(): void {
    this.#open?.seal(this.#deps.clock.now())
    this.#open = undefined
  }

  /** A view would keep its whole log entry in memory. */
  #copy(value: Uint8Array): Uint8Array {
    return value.length === 0 ? NO_BYTES : this.#slab.copy(value)
  }

  #putManifest(batch: EngineBatch): void {
    const manifest = this.#manifest
    manifest.gaps = manifest.gaps.filter(({ through }) => through > manifest.collected)
    manifest.former = manifest.former.filter(({ through }) => !this.isCollected(through))
    batch.put(CHANGE_MANIFEST_KEY, encodeManifest(manifest, this.#deps.catalog.protocol.current))
  }

  #tryReadManifest(): ChangeManifest | undefined {
    try {
      const bytes = this.#deps.engine.get(CHANGE_MANIFEST_KEY)
      return bytes && decodeManifest(bytes)
    } catch (error) {
      // After a mere shortage, the history is intact and must not be given up.
      if (!hasCode(readFailure(error), 'STATE_DAMAGED')) throw readFailure(error)
      this.#deps.logger.warn('watch-history-damaged', { error: String(error) })
      return undefined
    }
  }

  /** If the replicas have recorded anything, it was lost with the manifest. */
  #newManifest(): ChangeManifest {
    let collected = 0
    for (const { metadata } of this.#deps.catalog.live.values()) {
      collected = Math.max(collected, metadata.recording?.lastChange ?? 0)
    }
    this.#hasOrphans = collected > 0
    return { limits: WATCH_HISTORY, collected, keptAfter: 0, gaps: [], former: [], runs: [] }
  }
}

/**
 * Sorts the changes, and keeps whole versions up to `through` and about `bytesMax`. Returns the
 * version at which it cut. Also drops the copies that a replay after a crash has added.
 */
function cut(changes: Change[], through: Version, bytesMax: number): Version {
  let last = through
  let bytes = 0
  let kept = 0
  for (const change of changes.sort(byVersionAndKey)) {
    if (change.version > last) break
    if (kept > 0 && byVersionAndKey(changes[kept - 1]!, change) === 0) continue
    changes[kept++] = change
    bytes += changeBytes(change)
    if (bytes >= bytesMax) last = change.version
  }
  changes.length = kept
  return last
}

/** The replica has applied all changes of the span up to this version. */
function appliedThrough({ descriptor, metadata }: ReplicaState, { start, end }: KeySpan): Version {
  const hasSpan = descriptor.start <= start && end <= (descriptor.end ?? end)
  let through = hasSpan ? (metadata.recording?.applied ?? 0) : 0
  for (const { since } of metadata.transactions.intents()) through = Math.min(through, since)
  return through
}
