import {
  hasCode,
  keyFromBytes,
  keyToBytes,
  LEADERLESS_WATCH_MS,
  type MemoryReservation,
  Semaphore,
} from '@cordillera/base'
import { type KeySpan, shortenBound } from '@cordillera/ranges'
import type { Caller } from '../call.js'
import { etcdError, Status, toEtcdError } from '../errors.js'
import { type WatchCreateRequest, WatchFilter, type WatchRequest, type WatchResponse } from '../messages.js'
import { canWatchFrom } from '../revision-retention.js'
import { spanOf } from '../rows.js'
import { WatchResponseSender, type WatchSink } from './watch-response-sender.js'
import { type SharedWatchState, type StreamContext, throughOutages, Watcher } from './watcher.js'

/** At `WATCH_BYTES` each, idle watches take about 60 MiB per stream and 300 MiB per node. */
export const WATCHES_MAX = { stream: 10_000, node: 50_000 } as const
const NO_WATCH = -1n
const NO_MEMORY = 'cordillera: the node has no memory left for more watches; watch a common prefix'
/** An estimate of the memory that an idle watch takes, besides its bounds. */
const WATCH_BYTES = 6 * 1024
/** etcd sends the error as Go prints it, and clients compare the text. */
const DENIED = 'rpc error: code = PermissionDenied desc = etcdserver: permission denied'

/**
 * One `Watch` call, which carries any number of watches. They follow different ranges, so each
 * reports its own progress. No progress message may go to the whole stream, because the Go client
 * would resume every watch from there.
 */
export class WatchStream {
  readonly #context: StreamContext
  readonly #sink: WatchSink
  readonly #watchers = new Map<bigint, Watcher>()
  readonly #memory: MemoryReservation
  #nextId = 0n
  readonly #requests = new Semaphore(1)

  /** If it `requiresLeader`, a long outage ends the stream. Otherwise the stream waits. */
  constructor(shared: SharedWatchState, sink: WatchSink, caller: Caller, requiresLeader: boolean) {
    const stallMs = requiresLeader ? LEADERLESS_WATCH_MS : Number.POSITIVE_INFINITY
    this.#context = { shared, sender: new WatchResponseSender(sink), caller, stallMs }
    this.#sink = sink
    this.#memory = shared.budget.streams.open(caller.login?.user)
  }

  /**
   * Handles requests in order, because clients match the answers by position. Stop reading from the
   * client until the promise resolves. It never rejects.
   */
  receive(request: WatchRequest): Promise<void> {
    const { sender } = this.#context
    return this.#requests.run(() => sender.inTurn(() => this.#handle(request)).catch((error) => this.#fail(error)))
  }

  onDrain(): void {
    this.#context.sender.onDrain()
  }

  /** Idempotent. A client that has only finished sending still wants its events. */
  close(): void {
    this.#context.sender.close()
    for (const id of this.#watchers.keys()) this.#cancel(id)
  }

  async #handle({ createRequest, cancelRequest, progressRequest }: WatchRequest): Promise<void> {
    if (createRequest !== undefined) await this.#create(createRequest)
    else if (cancelRequest !== undefined) this.#cancel(cancelRequest.watchId)
    else if (progressRequest !== undefined) for (const watcher of this.#watchers.values()) watcher.requestProgress()
  }

  async #create(request: WatchCreateRequest): Promise<void> {
    const { shared, sender, caller } = this.#context
    const { startRevision, prevKv, progressNotify, fragment } = request
    caller.login?.requireUser()
    const { first, compacted, now } = await throughOutages(this.#context, async (deadlineMs) => {
      await shared.retention.begin(deadlineMs)
      return shared.retention.bounds(deadlineMs)
    })
    if (sender.isClosed) return
    const span = watchedSpan(request)
    const cancelReason =
      this.#refusalOf(request, span) ?? (this.#memory.tryHold(memoryOf(span)) ? undefined : NO_MEMORY)
    if (cancelReason !== undefined) return sender.send(NO_WATCH, now, { created: true, canceled: true, cancelReason })

    const id = request.watchId === 0n ? this.#takeId() : request.watchId
    const plan = { id, span, startRevision, filters: new Set(request.filters), prevKv, progressNotify, fragment }
    const position = startRevision === 0 ? now : Math.min(now, Math.max(first, startRevision - 1))
    const watcher = new Watcher(this.#context, plan, position)
    this.#watchers.set(id, watcher)
    shared.watches++
    sender.send(id, position, { created: true })
    const isKnown = startRevision === 0 || canWatchFrom(startRevision, { first, compacted, now })
    if (isKnown) this.#serve(id, watcher, now).catch((error) => this.#fail(error))
    else this.#cancel(id, { compactRevision: Math.max(compacted, first) })
  }

  #refusalOf({ watchId, filters, startRevision }: WatchCreateRequest, { start, end }: KeySpan): string | undefined {
    const { shared, caller } = this.#context
    if (startRevision < 0) return etcdError('compacted').message
    if (start >= end) return 'mvcc: watcher range is empty'
    try {
      caller.login?.requireAccess('read', start, end)
    } catch (error) {
      if (hasCode(error, 'PERMISSION_DENIED')) return DENIED
      throw error
    }
    if (watchId !== 0n && this.#watchers.has(watchId)) return 'mvcc: duplicate watch ID provided on the WatchStream'
    if (watchId === NO_WATCH) return 'cordillera: the watch ID -1 is reserved; choose another one'
    if (filters.some((filter) => filter !== WatchFilter.NOPUT && filter !== WatchFilter.NODELETE)) {
      return 'cordillera: unknown filter; use NOPUT or NODELETE'
    }
    const full = this.#watchers.size >= WATCHES_MAX.stream ? 'stream' : shared.watches >= WATCHES_MAX.node && 'node'
    return full ? `cordillera: the ${full} already has ${WATCHES_MAX[full]} watches; watch a common prefix` : undefined
  }

  #takeId(): bigint {
    while (this.#watchers.has(this.#nextId)) this.#nextId++
    return this.#nextId++
  }

  async #serve(id: bigint, watcher: Watcher, now: number): Promise<void> {
    const error = await watcher.run(now).catch((error: unknown) => error)
    if (this.#watchers.get(id) !== watcher) return
    const reason = await this.#reasonOf(error)
    if (this.#watchers.get(id) === watcher) this.#cancel(id, reason)
  }

  /** Explains why one watch has ended. Throws the errors that concern the whole stream. */
  async #reasonOf(error: unknown): Promise<Partial<WatchResponse>> {
    const { code, message } = toEtcdError(error)
    if (code === Status.PERMISSION_DENIED) return { cancelReason: DENIED }
    if (code === Status.RESOURCE_EXHAUSTED) return { cancelReason: message }
    if (code !== Status.OUT_OF_RANGE) throw error
    // Each replica drops its history on its own, so only the present is sure to work as a start.
    const { backend } = this.#context.shared
    return { compactRevision: await throughOutages(this.#context, (deadlineMs) => backend.now(deadlineMs)) }
  }

  /** Like etcd, it does not answer for an unknown id. That watch may have just ended by itself. */
  #cancel(id: bigint, reason?: Partial<WatchResponse>): void {
    const watcher = this.#watchers.get(id)
    if (watcher === undefined) return
    watcher.close()
    this.#memory.release(memoryOf(watcher.span))
    this.#watchers.delete(id)
    this.#context.shared.watches--
    this.#context.sender.send(id, watcher.position, { canceled: true, ...reason })
  }

  #fail(error: unknown): void {
    const { sender, stallMs } = this.#context
    if (sender.isClosed) return
    this.close()
    this.#sink.fail(
      stallMs === LEADERLESS_WATCH_MS && hasCode(error, 'UNAVAILABLE') ? etcdError('noLeader', error) : error,
    )
  }
}

/** Estimates the bytes that an idle watch takes. The feed and its calls copy the bounds. */
function memoryOf({ start, end }: KeySpan): number {
  return WATCH_BYTES + 4 * (start.length + end.length)
}

/** An empty key means the smallest one. The bounds are copies, so that a huge request is freed. */
function watchedSpan({ key, rangeEnd }: WatchCreateRequest): KeySpan {
  const { start, end } = spanOf({ key: key.length === 0 ? Uint8Array.of(0) : key, rangeEnd })
  return { start: keyFromBytes(keyToBytes(shortenBound(start))), end: keyFromBytes(keyToBytes(shortenBound(end))) }
}
