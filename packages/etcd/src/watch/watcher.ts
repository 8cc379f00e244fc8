import {
  assert,
  CordilleraError,
  hasCode,
  ignoreCoded,
  isTransientOrUnknown,
  type MemoryReservation,
  retry,
  Semaphore,
  SMALL_CALL_BYTES,
  type Version,
} from '@cordillera/base'
import { ETCD_SPAN, type KeySpan, PREFIXED_KEY_BYTES_MAX, TIMESTAMPS_PER_MS } from '@cordillera/ranges'
import type { Watch } from '@cordillera/router'
import type { Caller, CountBytes, EtcdBudget } from '../call.js'
import type { EtcdBackend } from '../etcd-backend.js'
import type { Event } from '../messages.js'
import type { RevisionRetention } from '../revision-retention.js'
import { bookmarkRow, decodeNumber, encodeNumber } from '../rows.js'
import { eventBytes, eventsOf, firstMessage, firstMessageWithPrevious, fragmentsOf } from './events.js'
import type { WatchResponseSender } from './watch-response-sender.js'

/** An idle watch checks its grants this often, and reports its position if the client wants that. */
const PROGRESS_MS = 5_000
/** Kubernetes' lists wait for progress, but it asks only every 100 ms. So a watch fills that gap. */
const FOLLOW_UP = { forMs: 100, pauseMs: 10 }
/** Keeps the reads of previous values from crowding out other requests. */
const READERS_MAX = 16
/** Outlasts an election, and is shorter than the silence that ends a stream without a leader. */
const READ_MS = 5_000
/** Many watches may retry through one outage, but each should resume soon after it. */
const READ_PAUSE_MS = 200
/** A watch saves a bookmark after `quietMs` without an event. With many watches, it waits longer. */
const BOOKMARK = { quietMs: 5_000, quietMsPerWatch: 10, ttlMs: 3_600_000 }
/** Watches that began together become due together. Their writes must not crowd out the clients'. */
const BOOKMARK_WRITERS_MAX = 16

/** The state that all watches of a node share. */
export class SharedWatchState {
  readonly readers = new Semaphore(READERS_MAX)
  readonly bookmarkWriters = new Semaphore(BOOKMARK_WRITERS_MAX)
  watches = 0

  constructor(
    readonly backend: EtcdBackend,
    readonly retention: RevisionRetention,
    readonly budget: EtcdBudget,
  ) {}
}

/** The state that the watches of one stream share. */
export interface StreamContext {
  readonly shared: SharedWatchState
  readonly sender: WatchResponseSender
  readonly caller: Caller
  /** An outage of this length ends the stream. May be infinite. */
  readonly stallMs: number
}

/** A checked `WatchCreateRequest`. */
export interface WatcherPlan {
  readonly id: bigint
  readonly span: KeySpan
  readonly startRevision: number
  readonly filters: ReadonlySet<number>
  readonly prevKv: boolean
  readonly progressNotify: boolean
  readonly fragment: boolean
}

/**
 * One etcd watch, on top of a watch of the router.
 *
 * Invariants:
 * - The client was sent exactly its events up to `position`, which never falls.
 * - Every header carries `position`, so a client may resume after any complete message.
 * - `#pending` holds the events between `position` and the version of `#watch`.
 * - Nothing is sent after `close`.
 */
export class Watcher {
  position: Version
  readonly #context: StreamContext
  readonly #plan: WatcherPlan
  /** Holds the message that is being prepared. The stream's turns limit the exempt ones. */
  readonly #memory: MemoryReservation
  /** Undefined until the next read, which starts it at `position`. */
  #watch: Watch | undefined
  #pending: readonly Event[] = []
  #sentAtMs: number
  /** No event lies between this and `position`. The client resumes after it, or one later. */
  #quietSince: Version
  /** Infinite while a bookmark waits for its turn. */
  #bookmarked: Version = 0
  /** The position that answers a progress request. Infinite until it is known. */
  #progressAt: Version | undefined
  /** A request came too late for `#progressAt`. All such requests share the next answer. */
  #isProgressWanted = false
  #askedAtMs = Number.NEGATIVE_INFINITY
  #isClosed = false

  constructor(context: StreamContext, plan: WatcherPlan, position: Version) {
    this.#context = context
    this.#plan = plan
    this.#memory = context.shared.budget.answers.open(context.caller.login?.user, SMALL_CALL_BYTES)
    this.position = position
    // Without a start, the position is the timestamp of a read. No event has that revision.
    this.#quietSince = plan.startRevision === 0 ? position - 1 : Math.max(position, plan.startRevision - 1)
    this.#sentAtMs = context.shared.backend.clock.now()
  }

  get span(): KeySpan {
    return this.#plan.span
  }

  /** Sends events until it fails like a `Watch`, a read or a check of grants, or with CLOSED. */
  async run(now: Version): Promise<never> {
    if (now - this.position >= BOOKMARK.quietMs * TIMESTAMPS_PER_MS) await this.#skipToBookmark()
    for (;;) {
      await this.#read()
      while (this.#pending.length > 0) await this.#sendInTurn()
      this.#requireAccess()
      this.position = Math.max(this.position, this.#watch!.version)
      this.#reportProgress()
      this.#saveBookmark()
    }
  }

  /** Reports a position that includes every write acknowledged before this call. */
  requestProgress(askedAtMs = this.#context.shared.backend.clock.now()): void {
    this.#askedAtMs = askedAtMs
    const watch = this.#watch
    this.#isProgressWanted = true
    if (watch === undefined || this.#progressAt !== undefined) return
    this.#isProgressWanted = false
    this.#progressAt = Number.POSITIVE_INFINITY
    // If the watch fails, `run` reports it.
    watch.sync().then((version) => {
      if (watch !== this.#watch) return
      this.#progressAt = version
      if (this.position >= version) this.#reportProgress()
    }, ignoreCoded)
  }

  close(): void {
    this.#isClosed = true
    this.#memory.close()
    this.#dropWatch()
  }

  async #read(): Promise<void> {
    const { span, startRevision, filters } = this.#plan
    this.#requireAccess()
    this.#watch ??= this.#context.shared.backend.router.watch({
      prefixes: [ETCD_SPAN.start],
      start: span.start.slice(ETCD_SPAN.start.length),
      end: span.end === ETCD_SPAN.end ? null : span.end.slice(ETCD_SPAN.start.length),
      values: true,
      since: this.position,
      progressMs: PROGRESS_MS,
      stallMs: this.#context.stallMs,
      user: this.#context.caller.login?.user,
    })
    if (this.#isProgressWanted) this.requestProgress(this.#askedAtMs)
    this.#pending = eventsOf((await this.#watch.next()) ?? [], startRevision, filters)
  }

  /** Lets the client resume without older history. A failed write does no harm. */
  #saveBookmark(): void {
    const { backend, watches, bookmarkWriters } = this.#context.shared
    const quietMs = (this.position - Math.max(this.#quietSince, this.#bookmarked)) / TIMESTAMPS_PER_MS
    if (quietMs < Math.max(BOOKMARK.quietMs, watches * BOOKMARK.quietMsPerWatch)) return
    this.#bookmarked = Number.POSITIVE_INFINITY
    void bookmarkWriters.run(async () => {
      if (this.#isClosed) return
      this.#bookmarked = this.position
      const row = bookmarkRow(this.span, this.#plan.filters, this.#quietSince)
      const guard = { ttlMs: BOOKMARK.ttlMs }
      await backend.write(row, encodeNumber(this.position), backend.clock.now() + READ_MS, guard).catch(ignoreCoded)
    })
  }

  /** A bookmark with an older start could hide that a restore has undone the client's revision. */
  async #skipToBookmark(): Promise<void> {
    for (const since of [this.position, this.position - 1]) {
      const row = bookmarkRow(this.span, this.#plan.filters, since)
      if (row.length > PREFIXED_KEY_BYTES_MAX) return
      const saved = await throughOutages(this.#context, (deadlineMs) =>
        this.#context.shared.backend.get(row, deadlineMs),
      )
      if (saved !== undefined) this.position = Math.max(this.position, decodeNumber(saved.value))
    }
  }

  #dropWatch(): void {
    this.#watch?.close()
    this.#watch = undefined
    this.#pending = []
    this.#isProgressWanted ||= this.#progressAt !== undefined
    this.#progressAt = undefined
  }

  #sendInTurn(): Promise<void> {
    const { shared, sender, caller } = this.#context
    const backlog = sender.isReady ? undefined : shared.budget.backlog.open(caller.login?.user)
    if (backlog?.tryHold(bytesOf(this.#pending)) === false) this.#dropWatch()
    return sender.inTurn(() => {
      backlog?.close()
      return throughOutages(this.#context, (deadlineMs) =>
        this.#memory.holdGrowing(deadlineMs, (count) => this.#sendNext(count)).finally(() => this.#memory.release()),
      )
    })
  }

  async #sendNext(count: CountBytes): Promise<void> {
    if (this.#watch === undefined) await this.#read()
    if (this.#pending.length === 0) return
    try {
      const message = this.#plan.prevKv ? await this.#readPrevious(count) : firstMessage(this.#pending)
      if (!this.#plan.prevKv) count(bytesOf(message))
      this.#send(message)
    } catch (error) {
      // A watch that waits for memory must hold none.
      if (hasCode(error, 'OVERLOADED')) this.#dropWatch()
      throw error
    }
  }

  #readPrevious(count: CountBytes): Promise<readonly Event[]> {
    const { backend, readers } = this.#context.shared
    const readerAt = (at: Version) => backend.readerAt(at, backend.clock.now() + READ_MS)
    return readers.run(() => {
      this.#requireAccess()
      return firstMessageWithPrevious(this.#pending, this.#plan.filters.size === 0, readerAt, count)
    })
  }

  #send(message: readonly Event[]): void {
    const { shared, sender } = this.#context
    this.#requireAccess()
    this.#pending = this.#pending.slice(message.length)
    const last = message.at(-1)!.kv.modRevision
    assert(message[0]!.kv.modRevision > this.position, 'a watch sends only events after its position')
    assert(this.#pending[0]?.kv.modRevision !== last, 'a message does not divide a revision')
    this.position = last
    this.#quietSince = last
    this.#sentAtMs = shared.backend.clock.now()
    // The Go client loses events if another message comes between two fragments.
    const fragments = this.#plan.fragment ? fragmentsOf(message) : [message]
    for (const events of fragments) {
      sender.send(this.#plan.id, this.position, { events, fragment: events !== fragments.at(-1) })
    }
  }

  /** Progress needs its own message, because Kubernetes ignores the header of one with events. */
  #reportProgress(): void {
    const { shared, sender } = this.#context
    const { id, progressNotify, startRevision } = this.#plan
    const nowMs = shared.backend.clock.now()
    // Filtered events restart the router's timer, so its ticks alone would not be enough.
    const isIdle = progressNotify && sender.isReady && nowMs - this.#sentAtMs >= PROGRESS_MS / 2
    if (this.#progressAt !== undefined && this.position >= this.#progressAt) this.#progressAt = undefined
    else if (!isIdle) return
    this.#sentAtMs = nowMs
    // A client would resume from this position, and get events from before its start.
    if (this.position >= startRevision - 1) sender.send(id, this.position)
    this.#quietSince = Math.max(this.#quietSince, this.position - 1)
    const askedAtMs = this.#askedAtMs
    if (this.#isProgressWanted) this.requestProgress(askedAtMs)
    else if (progressNotify && sender.isReady && nowMs - askedAtMs < FOLLOW_UP.forMs)
      shared.backend.clock.after(
        FOLLOW_UP.pauseMs,
        () => askedAtMs === this.#askedAtMs && this.requestProgress(askedAtMs),
      )
  }

  /** Also throws CLOSED, which ends `run` after any wait. */
  #requireAccess(): void {
    if (this.#isClosed) throw new CordilleraError('CLOSED')
    this.#context.caller.login?.requireAccess('read', this.#plan.span.start, this.#plan.span.end)
  }
}

function bytesOf(events: readonly Event[]): number {
  return events.reduce((sum, event) => sum + eventBytes(event), 0)
}

/** Repeats a read while the stream is open. After `stallMs`, it fails with UNAVAILABLE. */
export function throughOutages<Result>(
  { shared, sender, stallMs }: StreamContext,
  read: (deadlineMs: number) => Promise<Result>,
): Promise<Result> {
  const { clock, router } = shared.backend
  const stop = { deadlineMs: clock.now() + stallMs, isStopped: () => sender.isClosed }
  const plan = { pauseMs: READ_PAUSE_MS, on: isTransientOrUnknown, giveUp: () => new CordilleraError('UNAVAILABLE') }
  return retry({ clock, random: router.random }, { ...plan, ...stop }, () => read(clock.now() + READ_MS))
}
