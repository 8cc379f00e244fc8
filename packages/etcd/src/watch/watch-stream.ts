import { type CallMemory, hasCode, keyFromBytes, keyToBytes, Semaphore } from '@cordillera/base'
import { type KeySpan, shortenBound } from '@cordillera/ranges'
import type { Caller } from '../call.js'
import { etcdError, Status, toEtcdError } from '../errors.js'
import { canWatchFrom } from '../history.js'
import { type WatchCreateRequest, WatchFilter, type WatchRequest, type WatchResponse } from '../messages.js'
import { spanOf } from '../rows.js'
import { Outbox, type WatchSink } from './outbox.js'
import { type StreamContext, throughOutages, Watcher, type WatchHub } from './watcher.js'

/** At `WATCH_BYTES` each, idle watches take about 60 MiB per stream and 300 MiB per node. */
export const WATCHES_MAX = { stream: 10_000, node: 50_000 } as const
/** Longer than an election, because Kubernetes lists everything again when its stream ends. */
const NO_LEADER_MS = 10_000
const NO_WATCH = -1n
const NO_MEMORY = 'cordillera: the node has no memory left for more watches; watch a common prefix'
/** An estimate of the memory that an idle watch takes, besides its bounds. */
const WATCH_BYTES = 6 * 1024
/** etcd sends the error as Go prints it, and clients compare the text. */
const DENIED = 'rpc error: code = PermissionDenied desc = etcdserver: permission denied'

/** One `Watch` call, which carries any number of watches. */
export class WatchStream {
  readonly #context: StreamContext
  readonly #sink: WatchSink
  readonly #watchers = new Map<bigint, Watcher>()
  readonly #memory: CallMemory
  #nextId = 0n
  readonly #requests = new Semaphore(1)

  /** If it `requiresLeader`, a long outage ends the stream. Otherwise the stream waits. */
  constructor(hub: WatchHub, sink: WatchSink, caller: Caller, requiresLeader: boolean) {
    const stallMs = requiresLeader ? NO_LEADER_MS : Number.POSITIVE_INFINITY
    this.#context = { hub, outbox: new Outbox(sink), caller, stallMs }
    this.#sink = sink
    this.#memory = hub.budget.streams.open(caller.login?.user)
  }

  /**
   * Handles requests in order, because clients match the answers by position. Stop reading from the
   * client until the promise resolves. It never rejects.
   */
  receive(request: WatchRequest): Promise<void> {
    const { outbox } = this.#context
    return this.#requests.run(() => outbox.inTurn(() => this.#handle(request)).catch((error) => this.#fail(error)))
  }

  onDrain(): void {
    this.#context.outbox.onDrain()
  }

  /** Idempotent. A client that has only finished sending still wants its events. */
  close(): void {
    this.#context.outbox.close()
    for (const id of this.#watchers.keys()) this.#cancel(id)
  }

  async #handle({ createRequest, cancelRequest, progressRequest }: WatchRequest): Promise<void> {
    if (createRequest !== undefined) await this.#create(createRequest)
    else if (cancelRequest !== undefined) this.#cancel(cancelRequest.watchId)
    else if (progressRequest !== undefined) for (const watcher of this.#watchers.values()) watcher.requestProgress()
  }

  async #create(request: WatchCreateRequest): Promise<void> {
    const { hub, outbox, caller } = this.#context
    const { startRevision, prevKv, progressNotify, fragment } = request
    caller.login?.requireUser()
    const { first, compacted, now } = await throughOutages(this.#context, async (deadlineMs) => {
      await hub.history.begin(deadlineMs)
      return hub.history.bounds(deadlineMs)
    })
    if (outbox.isClosed) return
    const span = watchedSpan(request)
    const cancelReason =
      this.#refusalOf(request, span) ?? (this.#memory.tryHold(memoryOf(span)) ? undefined : NO_MEMORY)
    if (cancelReason !== undefined) return outbox.send(NO_WATCH, now, { created: true, canceled: true, cancelReason })

    const id = request.watchId === 0n ? this.#takeId() : request.watchId
    const plan = { id, span, startRevision, filters: new Set(request.filters), prevKv, progressNotify, fragment }
    const position = startRevision === 0 ? now : Math.min(now, Math.max(first, startRevision - 1))
    const watcher = new Watcher(this.#context, plan, position)
    this.#watchers.set(id, watcher)
    hub.watches++
    outbox.send(id, position, { created: true })
    const isKnown = startRevision === 0 || canWatchFrom(startRevision, { first, compacted, now })
    if (isKnown) this.#serve(id, watcher, now).catch((error) => this.#fail(error))
    else this.#cancel(id, { compactRevision: Math.max(compacted, first) })
  }

  #refusalOf({ watchId, filters, startRevision }: WatchCreateRequest, { start, end }: KeySpan): string | undefined {
    const { hub, caller } = this.#context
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
    const full = this.#watchers.size >= WATCHES_MAX.stream ? 'stream' : hub.watches >= WATCHES_MAX.node && 'node'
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
    const { store } = this.#context.hub
    return { compactRevision: await throughOutages(this.#context, (deadlineMs) => store.now(deadlineMs)) }
  }

  /** Like etcd, it does not answer for an unknown id. That watch may have just ended by itself. */
  #cancel(id: bigint, reason?: Partial<WatchResponse>): void {
    const watcher = this.#watchers.get(id)
    if (watcher === undefined) return
    watcher.close()
    this.#memory.release(memoryOf(watcher.span))
    this.#watchers.delete(id)
    this.#context.hub.watches--
    this.#context.outbox.send(id, watcher.position, { canceled: true, ...reason })
  }

  #fail(error: unknown): void {
    const { outbox, stallMs } = this.#context
    if (outbox.isClosed) return
    this.close()
    this.#sink.fail(stallMs === NO_LEADER_MS && hasCode(error, 'UNAVAILABLE') ? etcdError('noLeader', error) : error)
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
