import { CordilleraError, ignoreCoded, isTransientOrUnknown, retry, Semaphore, type Version } from '@cordillera/base'
import { ETCD_SPAN, type KeySpan } from '@cordillera/ranges'
import type { Watch } from '@cordillera/router'
import type { Caller } from '../call.js'
import { EtcdError, Status } from '../errors.js'
import type { History } from '../history.js'
import type { Event } from '../messages.js'
import type { Store } from '../store.js'
import { eventBytes, eventsOf, firstMessage, fragmentsOf, tryFirstMessageWithPrevious } from './events.js'
import type { Outbox } from './outbox.js'

/** An idle watch checks its grants this often, and reports its position if the client wants that. */
const PROGRESS_MS = 5_000
/** Above this, a watch that must wait for its stream drops its events and reads them again later. */
const WAITING_BYTES_MAX = 16 << 20
/** Keeps the reads of previous values from crowding out other requests. */
const READERS_MAX = 16
/** A small delete can have gigabytes of previous values. Only one reader at a time may hold many. */
const READER_MIB_MAX = { usual: 2, large: 64 }
const READ_MS = 5_000
const RETRY_MS = 200

/** The state that all watches of a node share. */
export class WatchHub {
  readonly readers = new Semaphore(READERS_MAX)
  readonly largeReader = new Semaphore(1)
  watches = 0
  eventsSent = 0
  /** The size of the events that wait for their turn. */
  waitingBytes = 0

  constructor(
    readonly store: Store,
    readonly history: History,
  ) {}
}

/** The state that the watches of one stream share. */
export interface StreamContext {
  readonly hub: WatchHub
  readonly outbox: Outbox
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
  /** Undefined until the next read, which starts it at `position`. */
  #watch: Watch | undefined
  #pending: readonly Event[] = []
  #sentAtMs: number
  /** The position that answers a progress request. Infinite until it is known. */
  #progressAt: Version | undefined
  /** A request came too late for `#progressAt`. All such requests share the next answer. */
  #isProgressWanted = false
  #isClosed = false

  constructor(context: StreamContext, plan: WatcherPlan, position: Version) {
    this.#context = context
    this.#plan = plan
    this.position = position
    this.#sentAtMs = context.hub.store.clock.now()
  }

  get span(): KeySpan {
    return this.#plan.span
  }

  /** Sends events until it fails like a `Watch`, a read or a check of grants, or with CLOSED. */
  async run(): Promise<never> {
    for (;;) {
      await this.#read()
      while (this.#pending.length > 0) await this.#sendInTurn()
      this.#requireAccess()
      this.position = Math.max(this.position, this.#watch!.version)
      this.#reportProgress()
    }
  }

  /** Reports a position that includes every write acknowledged before this call. */
  requestProgress(): void {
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
    this.#dropWatch()
  }

  async #read(): Promise<void> {
    const { span, startRevision, filters } = this.#plan
    this.#requireAccess()
    this.#watch ??= this.#context.hub.store.router.watch({
      prefixes: [ETCD_SPAN.start],
      start: span.start.slice(ETCD_SPAN.start.length),
      end: span.end === ETCD_SPAN.end ? null : span.end.slice(ETCD_SPAN.start.length),
      values: true,
      since: this.position,
      progressMs: PROGRESS_MS,
      stallMs: this.#context.stallMs,
    })
    if (this.#isProgressWanted) this.requestProgress()
    this.#pending = eventsOf((await this.#watch.next()) ?? [], startRevision, filters)
  }

  #dropWatch(): void {
    this.#watch?.close()
    this.#watch = undefined
    this.#pending = []
    this.#isProgressWanted ||= this.#progressAt !== undefined
    this.#progressAt = undefined
  }

  #sendInTurn(): Promise<void> {
    const { hub, outbox } = this.#context
    let bytes = outbox.isReady ? 0 : this.#pending.reduce((sum, event) => sum + eventBytes(event), 0)
    if (hub.waitingBytes + bytes > WAITING_BYTES_MAX) {
      this.#dropWatch()
      bytes = 0
    }
    hub.waitingBytes += bytes
    return outbox.inTurn(async () => {
      hub.waitingBytes -= bytes
      if (this.#watch === undefined) await this.#read()
      if (this.#pending.length === 0) return
      this.#send(this.#plan.prevKv ? await this.#readPrevious(this.#pending) : firstMessage(this.#pending))
    })
  }

  async #readPrevious(events: readonly Event[]): Promise<readonly Event[]> {
    const { store, readers, largeReader } = this.#context.hub
    const readerAt = (at: Version) => store.readerAt(at, store.clock.now() + READ_MS)
    const tryRead = (turns: Semaphore, mibMax: number) =>
      throughOutages(this.#context, () =>
        turns.run(() => {
          this.#requireAccess()
          return tryFirstMessageWithPrevious(events, this.#plan.filters.size === 0, readerAt, mibMax << 20)
        }),
      )
    const { usual, large } = READER_MIB_MAX
    const message = (await tryRead(readers, usual)) ?? (await tryRead(largeReader, large))
    if (message !== undefined) return message
    const text = `the events of one revision exceed ${large} MiB; watch without prev_kv, or list again`
    throw new EtcdError(Status.RESOURCE_EXHAUSTED, `cordillera: ${text}`)
  }

  #send(message: readonly Event[]): void {
    const { hub, outbox } = this.#context
    this.#requireAccess()
    this.#pending = this.#pending.slice(message.length)
    this.position = message.at(-1)!.kv.modRevision
    this.#sentAtMs = hub.store.clock.now()
    hub.eventsSent += message.length
    // The Go client loses events if another message comes between two fragments.
    const fragments = this.#plan.fragment ? fragmentsOf(message) : [message]
    for (const events of fragments) {
      outbox.send(this.#plan.id, this.position, { events, fragment: events !== fragments.at(-1) })
    }
  }

  /** Progress needs its own message, because Kubernetes ignores the header of one with events. */
  #reportProgress(): void {
    const { hub, outbox } = this.#context
    const { id, progressNotify, startRevision } = this.#plan
    const nowMs = hub.store.clock.now()
    // Filtered events restart the router's timer, so its ticks alone would not be enough.
    const isIdle = progressNotify && outbox.isReady && nowMs - this.#sentAtMs >= PROGRESS_MS / 2
    if (this.#progressAt !== undefined && this.position >= this.#progressAt) this.#progressAt = undefined
    else if (!isIdle) return
    this.#sentAtMs = nowMs
    // A client would resume from this position, and get events from before its start.
    if (this.position >= startRevision - 1) outbox.send(id, this.position)
    if (this.#isProgressWanted) this.requestProgress()
  }

  /** Also throws CLOSED, which ends `run` after any wait. */
  #requireAccess(): void {
    if (this.#isClosed) throw new CordilleraError('CLOSED')
    this.#context.caller.login?.requireAccess('read', this.#plan.span.start, this.#plan.span.end)
  }
}

/** Repeats a read while the stream is open. After `stallMs`, it fails with UNAVAILABLE. */
export function throughOutages<Result>(
  { hub, outbox, stallMs }: StreamContext,
  read: (deadlineMs: number) => Promise<Result>,
): Promise<Result> {
  const { clock, router } = hub.store
  const stop = { deadlineMs: clock.now() + stallMs, isStopped: () => outbox.isClosed }
  const plan = { pauseMs: RETRY_MS, on: isTransientOrUnknown, giveUp: () => new CordilleraError('UNAVAILABLE') }
  return retry({ clock, random: router.random }, { ...plan, ...stop }, () => read(clock.now() + READ_MS))
}
