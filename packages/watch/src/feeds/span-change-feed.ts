import { assert, CordilleraError, Deferred, type NodeId, sleep, type Version, waitAtMost } from '@cordillera/base'
import { SYSTEM_RANGE_ID } from '@cordillera/ranges'
import type { HeldBy } from '@cordillera/router'
import { type ChangePage, NO_PROGRESS, OUTAGE, type WatchedSpans } from '../messages/change-page.js'
import {
  CALLER_EXPIRY_MS,
  LONG_POLL_MS,
  PAGE_BYTES,
  type QueryAnswer,
  type StandingQuery,
} from '../messages/watch-rpcs.js'
import type { ChangePoller } from '../polling/change-poller.js'
import type { RequestBatcher } from '../polling/request-batcher.js'
import { SpanFrontier } from '../polling/span-frontier.js'
import { backoffMs, tryTimestamp } from '../try-timestamp.js'
import type { WatchContext } from '../watch-context.js'
import { type ChangeBufferBudget, RecentChangeBuffer } from './recent-change-buffer.js'

/** The services that all span feeds of a node share. */
export interface FeedContext extends WatchContext {
  readonly poller: ChangePoller
  readonly memory: ChangeBufferBudget
  /** Runs the rounds of readers that have fallen behind, a few at a time. */
  readonly slowRounds: RequestBatcher<() => Promise<unknown>, unknown>
}

/**
 * A feed that gets no further for this long tells its readers why. A healthy commit holds it for
 * far less, and is not worth reporting.
 */
const HELD_MS = 1_000
/** A dropped answer costs only a query, because the frontier then asks for those changes. */
const EARLY_ANSWERS_MAX = 4
/** The first start of a new span is expected to fail, so the second follows without a pause. */
const STARTS_WITHOUT_PAUSE = 2
/** After this many rounds in a row without progress, a notification no longer ends the pause. */
const EAGER_ROUNDS_MAX = 4
const NO_ORACLE: HeldBy = { rangeId: SYSTEM_RANGE_ID, reason: 'unavailable' }

/**
 * Follows the changes of one span list for all its watches on this node. It never waits for a
 * reader. Readers that are behind its recent items get pages of their own from the history.
 *
 * Invariants:
 * - `#recent.since <= #recent.through <= #target`, and `#recent` has no gap.
 * - Only `#follow` extends `#recent`, so `#recent.through` is the position of `#frontier`.
 * - Each reader is answered once. Until the feed closes, that takes at most about `LONG_POLL_MS`.
 *
 * Neither retry loop decides what a reader sees. They only repeat queries, and `SpanFrontier`
 * ignores what it knows already. So their pauses affect latency and load, but not correctness.
 */
export class SpanChangeFeed {
  readonly watched: WatchedSpans
  isClosed = false
  readonly #context: FeedContext
  #frontier: SpanFrontier | undefined
  /** Undefined until all ranges record the spans. */
  #recent: RecentChangeBuffer | undefined
  /** The newest version that this feed knows to be issued. It never falls. */
  #target: Version = 0
  /** Answers to standing queries. They may continue the running round, so they wait for it. */
  readonly #earlyAnswers: { readonly node: NodeId; readonly answer: QueryAnswer }[] = []
  /** Replaced before a round reads `#target`, so that no later advance is missed. */
  #wakeUp = new Deferred<void>()
  /** The start of the current wait for a page. Undefined while there is nothing to wait for. */
  #behindSinceMs: number | undefined
  #readAtMs = 0
  /** All readers at one version share a page. */
  readonly #readers = new Map<Version | null, { readonly page: Deferred<ChangePage>; readonly sinceMs: number }>()
  /** The readers that need progress at once, even without changes. */
  readonly #urgent = new Set<Version | null>()
  /** At most one loop of `#catchUp` runs for each version. It adds and removes its own entry. */
  readonly #catchingUp = new Map<Version, { readonly frontier: SpanFrontier; readAtMs: number }>()

  constructor(context: FeedContext, watched: WatchedSpans) {
    this.#context = context
    this.watched = watched
    this.#run().catch((error) => this.close(error))
  }

  get heldBy(): HeldBy | undefined {
    const { clock, timestamps, router } = this.#context
    const isHeld = this.#behindSinceMs !== undefined && clock.now() - this.#behindSinceMs >= HELD_MS
    // A node that is cut off hears of no newer version, so it never seems to be behind.
    return isHeld ? (this.#frontier?.heldBy(router) ?? OUTAGE) : timestamps.isSilent ? NO_ORACLE : undefined
  }

  get isInOneRange(): boolean {
    return this.#frontier?.isInOneRange ?? false
  }

  standingQuery(): StandingQuery {
    const { spans, values } = this.watched
    return { spans: spans.map(({ start, end }) => ({ start, end, since: this.#target })), values }
  }

  onStandingAnswer(node: NodeId, answer: QueryAnswer): void {
    this.#context.poller.changesReceived += answer.changes.length
    if (answer.parts.length > 0 && this.#earlyAnswers.length < EARLY_ANSWERS_MAX)
      this.#earlyAnswers.push({ node, answer })
  }

  /** `version` must have been issued. */
  advanceTo(version: Version): void {
    this.#target = Math.max(this.#target, version)
    if (version > (this.#recent?.through ?? 0)) this.#wakeUp.resolve()
  }

  /**
   * See `ChangePageSource`. Unless the reader `isUrgent`, an empty page may wait for `onSecond`.
   */
  read(since: Version | null, isUrgent = false): Promise<ChangePage> {
    this.#readAtMs = this.#context.clock.now()
    const known = this.#readers.get(since)
    const page = known?.page ?? new Deferred<ChangePage>()
    if (known === undefined) this.#readers.set(since, { page, sinceMs: this.#readAtMs })
    if (isUrgent) this.#urgent.add(since)
    if (known === undefined || isUrgent) this.#serve(since)
    return page.promise
  }

  onSecond(): void {
    const { clock, router } = this.#context
    const nowMs = clock.now()
    if (this.#readers.size === 0 && nowMs - this.#readAtMs >= CALLER_EXPIRY_MS)
      this.close(new CordilleraError('CLOSED'))
    const { heldBy } = this
    for (const [since, { sinceMs }] of this.#readers) {
      const page = since === null ? undefined : this.#recent?.tryRead(since)
      if (page !== undefined) this.#takeReader(since)?.resolve(page)
      if (heldBy === undefined && nowMs - sinceMs < LONG_POLL_MS) continue
      const own = since === null ? undefined : this.#catchingUp.get(since)
      this.#takeReader(since)?.resolve({ items: [], through: 0, heldBy: heldBy ?? own?.frontier.heldBy(router) })
    }
  }

  close(error: unknown): void {
    this.isClosed = true
    this.#dropRecent()
    this.#wakeUp.resolve()
    for (const since of this.#readers.keys()) this.#takeReader(since)?.reject(error)
  }

  /**
   * Starts at a fresh timestamp, and again whenever the history does not reach back far enough.
   * That is normal for a new span, because the first query makes the ranges record it.
   */
  async #run(): Promise<void> {
    const { clock } = this.#context
    for (let starts = 0; !this.isClosed; starts++) {
      this.#behindSinceMs ??= clock.now()
      if (starts >= STARTS_WITHOUT_PAUSE) await sleep(clock, backoffMs(starts))
      const start = await tryTimestamp(this.#context)
      if (start === 0) continue
      this.advanceTo(start)
      await this.#follow(start - 1)
      if (this.#recent === undefined && this.#frontier?.hasNewRecording) this.#onNewRecording()
      this.#dropRecent()
    }
  }

  /**
   * Ranges begin to record a few at a time, so a wide span needs many starts. Each is progress, and
   * readers that have heard of a delay must learn that it has ended, or they would give up.
   */
  #onNewRecording(): void {
    const wasHeld = this.heldBy !== undefined
    this.#behindSinceMs = this.#context.clock.now()
    if (wasHeld) for (const since of this.#readers.keys()) this.#takeReader(since)?.resolve(NO_PROGRESS)
  }

  /** Publishes pages without a gap, until the feed closes or the history has one. */
  async #follow(since: Version): Promise<void> {
    const { clock, poller, memory } = this.#context
    const { spans, values } = this.watched
    const frontier = new SpanFrontier(spans, since)
    this.#frontier = frontier
    let fruitlessRounds = 0
    while (!this.isClosed && !frontier.isCompacted) {
      this.#wakeUp = new Deferred()
      for (const { node, answer } of this.#earlyAnswers.splice(0)) frontier.add(node, answer, clock.now())
      const target = this.#target
      assert((this.#recent?.through ?? since) <= target, 'a feed never passes its target')
      if (this.#recent?.through === target) {
        await this.#wakeUp.promise
        continue
      }
      this.#behindSinceMs ??= clock.now()
      if (frontier.reached(target) < target)
        await poller.poll({ frontier, target, values, bytesMax: memory.quotaBytes })
      const page = frontier.tryTake(target)
      fruitlessRounds = page === undefined ? fruitlessRounds + 1 : 0
      if (page !== undefined) this.#publish(since, page)
      else if (!frontier.isCompacted) await this.#pause(fruitlessRounds)
    }
  }

  /**
   * A notification may mean that an intent is resolved. In a long wait, most are about other
   * ranges.
   */
  #pause(fruitlessRounds: number): Promise<unknown> {
    const { clock } = this.#context
    if (fruitlessRounds <= EAGER_ROUNDS_MAX) return waitAtMost(clock, backoffMs(fruitlessRounds), this.#wakeUp.promise)
    // Notifications may have ended the earlier pauses at once, so the backoff starts again.
    return sleep(clock, backoffMs(1 + fruitlessRounds - EAGER_ROUNDS_MAX))
  }

  #publish(start: Version, page: ChangePage): void {
    if (this.isClosed) return
    // Each new watch advances the feed. Waking all others for that would take quadratic time.
    const woken = this.#recent === undefined || page.items.length > 0 ? this.#readers : this.#urgent
    if (this.#recent === undefined) {
      this.#recent = new RecentChangeBuffer(this.#context.memory, start)
      // The leaders send notifications by now, but some changes may have come too early for one.
      tryTimestamp(this.#context).then(
        (now) => this.advanceTo(now),
        (error) => this.close(error),
      )
    }
    this.#behindSinceMs = undefined
    this.#recent.append(page)
    for (const since of woken.keys()) this.#serve(since)
    this.#context.memory.makeRoom(this.#recent)
  }

  #serve(since: Version | null): void {
    const recent = this.#recent
    if (recent === undefined) return
    const page = since === null ? { items: [], through: recent.through } : recent.tryRead(since)
    if (page !== undefined) this.#takeReader(since)?.resolve(page)
    else if (since !== null && since < recent.since)
      this.#catchUp(since, recent.since).catch((error) => this.close(error))
  }

  /** Reads one page from the history. Gives up once no reader has asked for `CALLER_EXPIRY_MS`. */
  async #catchUp(since: Version, target: Version): Promise<void> {
    const { clock, poller, slowRounds, memory } = this.#context
    const running = this.#catchingUp.get(since)
    if (running !== undefined) {
      running.readAtMs = clock.now()
      return
    }
    const frontier = new SpanFrontier(this.watched.spans, since)
    const job = { frontier, readAtMs: clock.now() }
    const round = { frontier, target, values: this.watched.values, bytesMax: PAGE_BYTES }
    this.#catchingUp.set(since, job)
    let page: ChangePage | undefined
    const isWanted = (): boolean => !this.isClosed && clock.now() - job.readAtMs < CALLER_EXPIRY_MS
    for (let attempts = 0; isWanted(); attempts++) {
      // While this reader waits for its turn, it may leave, or another may fetch these changes.
      await slowRounds.add(async () => isWanted() && (this.#recent?.tryRead(since) ?? poller.poll(round)))
      page = frontier.tryTake(target) ?? this.#recent?.tryRead(since)
      if (page !== undefined || frontier.isCompacted) break
      await sleep(clock, backoffMs(attempts))
    }
    this.#catchingUp.delete(since)
    if (page !== undefined) {
      this.#takeReader(since)?.resolve(page)
      this.#recent?.tryPrepend(since, page)
      if (this.#recent !== undefined) memory.makeRoom(this.#recent)
    } else if (frontier.isCompacted) this.#takeReader(since)?.reject(compacted(since))
  }

  #takeReader(since: Version | null): Deferred<ChangePage> | undefined {
    const reader = this.#readers.get(since)
    this.#readers.delete(since)
    this.#urgent.delete(since)
    return reader?.page
  }

  #dropRecent(): void {
    this.#recent?.release()
    this.#recent = undefined
  }
}

function compacted(since: Version): CordilleraError {
  return new CordilleraError('COMPACTED', {
    detail: `the changes after version ${since} are too old or were never recorded; start over with "initial"`,
  })
}
