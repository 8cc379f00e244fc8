import { badRequest, type Cancellation, type Clock, type Key, type Version, waitAtMost } from '@cordillera/base'
import type { Fence, KeySpan, VersionedValue } from '@cordillera/ranges'
import type { WatchPlan } from '@cordillera/router'
import { type Formatted, keyOf } from '../encodings/formats.js'
import { type Fencing, fencingOf, type WhileLocked } from '../locks/fencing.js'
import { holdsLock } from '../locks/lock.js'
import { coveringSpan, isEmptySpan, type RangeBounds, spanOf } from '../options/key-span.js'
import { checkWholeNumber, type Staleness } from '../options/read-options.js'
import {
  borrowSnapshot,
  type IteratorSnapshot,
  OpenedSnapshot,
  ownSnapshot,
  type SnapshotOption,
} from '../store/database-snapshot.js'
import {
  type Call,
  type DatabaseStore,
  getAt,
  getManyAt,
  type OpenSnapshot,
  paced,
  type ReadDone,
  type ResultOf,
  type StoreWatch,
  type WriteOptions,
  writeKey,
} from '../store/database-store.js'
import { CANCELLATION, type Cancellable, unlessCancelled } from '../waiting.js'
import { CallLatches, type ClearLatch, noteProgress, type SkippedLatches } from './call-latches.js'
import { type ClearedStore, clearSpan } from './clear-span.js'
import { noteWrite } from './self-conflict-detector.js'

/**
 * A watch that an outage keeps from starting holds back later writes for at most this long. It
 * outlasts several elections, so a short outage does not reorder them. A standalone database has
 * no limit, because its writes could not go on either.
 */
const WATCH_START_MS = 10_000

export interface ClearOptions extends Cancellable {
  readonly reverse: boolean
  readonly limit: number
}

/** The place of one `update` among the calls of its database. */
export interface UpdateTurn {
  /**
   * Waits like a write of other keys that was called together with the update. Resolves with the
   * time of the latest progress, which restarts the deadline.
   */
  afterEarlierReads(keys: readonly Key[], onClear: () => void): Promise<number>
  /** Restarts the deadlines of the writes that wait for the update. */
  noteProgress(): void
  /** Lets later writes of the key start. Call it exactly once. */
  end(): void
}

type Found = VersionedValue | undefined
const itself = (found: Found): Found => found

type ReadOptions = SnapshotOption & Staleness & WhileLocked & Cancellable

/**
 * Takes the calls of one database to its store, in the order that `CallLatches` demands.
 *
 * The time that a call waits here counts against its deadline. The calls that it waits for began
 * earlier, so they fail first. Only a `clear` or a queue of updates can take longer, and their
 * progress restarts the count of the calls that wait for them.
 */
export class CallSequencer {
  readonly #opened: () => DatabaseStore
  readonly #clockOf: () => Clock
  readonly #span: KeySpan
  readonly #isInTransaction: boolean
  readonly #latches = new CallLatches()
  /** Queued and multi-step operations, which `close` must wait for. */
  readonly #pending = new Set<Promise<unknown>>()
  #isOutOfOrder = false

  /**
   * `opened` throws unless the database is open. `clockOf` returns the store's clock, also while the
   * database closes. `span` is that of its keyspace.
   */
  constructor(opened: () => DatabaseStore, clockOf: () => Clock, span: KeySpan, isInTransaction: boolean) {
    this.#opened = opened
    this.#clockOf = clockOf
    this.#span = span
    this.#isInTransaction = isInTransaction
  }

  settled(): Promise<unknown> {
    return Promise.allSettled(this.#pending)
  }

  write(
    key: Key,
    value: Uint8Array | undefined,
    options: WriteOptions | undefined,
    cancellation: Cancellation | undefined,
  ): Promise<void> {
    const store = this.#opened()
    if (!this.#isInTransaction) noteWrite(store.source, key)
    if (this.#isFree(key)) return writeKey(store, key, value, options, cancellation && { cancellation })
    return this.whenFree([key], cancellation, (call) => writeKey(store, key, value, options, call))
  }

  /** Sends a write after the earlier reads of its keys, and under its `while`. */
  send(
    writes: readonly { readonly key: Key }[],
    options: (WhileLocked & Cancellable) | undefined,
    write: (call: Call | undefined, fence?: Fence) => Promise<Version>,
  ): Promise<Version> {
    const cancellation = options?.[CANCELLATION]
    if (options?.while === undefined) return this.afterEarlierReads(writes, cancellation, write)
    const send = (fence: Fence) => this.afterEarlierReads(writes, cancellation, (call) => write(call, fence))
    return this.track(unlessCancelled(cancellation, this.#fencing(options).write(send)))
  }

  #fencing(options: WhileLocked & SnapshotOption & Staleness): Fencing {
    if (this.#isInTransaction) throw badRequest('inside a transaction, pass while to transaction() instead')
    if (options.snapshot || options.maxStalenessMs)
      throw badRequest('while reads the present, so it cannot be combined with snapshot or maxStalenessMs')
    return fencingOf(options, this.#opened().source)!
  }

  afterEarlierReads(
    writes: readonly { readonly key: Key }[],
    cancellation: Cancellation | undefined,
    write: (call?: Call) => Promise<Version>,
    skipped?: SkippedLatches,
  ): Promise<Version> {
    const isFree = this.#latches.isEmpty || writes.every(({ key }) => this.#isFree(key))
    if (isFree) return write(cancellation && { cancellation })
    const keys = writes.map(({ key }) => key)
    return this.whenFree(keys, cancellation, write, skipped)
  }

  #isFree(key: Key): boolean {
    return this.#isOutOfOrder || this.#latches.isFree(key)
  }

  /** The writes that `write` starts synchronously do not wait, because their update already has. */
  outOfOrder<Result>(write: () => Result): Result {
    this.#isOutOfOrder = true
    try {
      return write()
    } finally {
      this.#isOutOfOrder = false
    }
  }

  /**
   * Calls `start`, possibly synchronously, once the earlier calls on the key allow it. It gets the
   * time from which the deadline counts. Outside a transaction, it may not wait for other updates.
   */
  beginUpdate(key: Key, start: (sinceMs: number) => void): UpdateTurn {
    const latches = this.#latches
    const clock = this.#clockOf()
    const calledAtMs = clock.now()
    const latch = latches.beginUpdate(key, !this.#isInTransaction, (movedAtMs) =>
      start(Math.max(calledAtMs, movedAtMs)),
    )
    const lastClear = latches.clearsBegun
    return {
      afterEarlierReads: (keys, onClear) =>
        new Promise((resolve) => {
          const start = (movedAtMs: number): void => resolve(noteProgress(latch, movedAtMs))
          latches.whenFree(keys, start, { skipsUpdates: true, lastClear, onClear })
        }),
      noteProgress: () => noteProgress(latch, clock.now()),
      end: () => latches.endUpdate(latch),
    }
  }

  whenFree<Result>(
    keys: readonly Key[],
    cancellation: Cancellation | undefined,
    write: (call: Call) => Promise<Result>,
    skipped?: SkippedLatches,
  ): Promise<Result> {
    const calledAtMs = this.#clockOf().now()
    // In an outage, the latches outlast an aborted write, and must not keep its values in memory.
    let unsent: typeof write | undefined = write
    const stopListening = cancellation?.onEnd(() => {
      unsent = undefined
    })
    const written = new Promise<Result>((resolve, reject) => {
      const start = (movedAtMs: number): void => {
        stopListening?.()
        unsent?.({ sinceMs: Math.max(calledAtMs, movedAtMs), cancellation }).then(resolve, reject)
      }
      this.#latches.whenFree(keys, start, skipped)
    })
    return this.track(unlessCancelled(cancellation, written))
  }

  track<Result>(call: Promise<Result>): Promise<Result> {
    this.#pending.add(call)
    const onEnd = (): boolean => this.#pending.delete(call)
    call.then(onEnd, onEnd)
    return call
  }

  read<Result>(key: Key, options: ReadOptions, resultOf: ResultOf<Result>): Promise<Result> {
    if (options.while !== undefined) return this.#readFresh(key, options, resultOf)
    const staleMs = checkWholeNumber('maxStalenessMs', options.maxStalenessMs, 0)
    const store = this.#opened()
    const cancellation = options[CANCELLATION]
    const call = cancellation && { cancellation }
    if (options.snapshot) return this.#readAtSnapshot([key], options, resultOf).then(([result]) => result!)
    if (this.#isInTransaction && this.#latches.isUpdating(key))
      return this.whenFree([key], cancellation, () => getAt(store, key, 0, resultOf, call))
    // A transaction reads its own writes at once. A latch would hide the next write from later
    // reads.
    if (this.#isInTransaction) return getAt(store, key, 0, resultOf, call)
    if (!staleMs && holdsLock(store.source)) return this.#readFresh(key, options, resultOf)
    const found = store.direct === undefined || cancellation?.isAborted ? 'deferred' : store.direct.tryGet(key, 0)
    return found === 'deferred' ? this.#request(key, staleMs, call, resultOf) : paced(store.direct!, resultOf(found))
  }

  /**
   * Like {@link read} without options, outside a transaction. It returns a promise only if the read
   * or its result must wait.
   */
  readPlain(key: Key): Found | Promise<Found> {
    const { source, direct } = this.#opened()
    if (holdsLock(source)) return this.#readFresh(key, {}, itself)
    const found = direct === undefined ? 'deferred' : direct.tryGet(key, 0)
    if (found === 'deferred') return this.#request(key, 0, undefined, itself)
    return direct!.pause()?.then(() => found) ?? found
  }

  #request<Result>(
    key: Key,
    staleMs: number | undefined,
    call: Call | undefined,
    resultOf: ResultOf<Result>,
  ): Promise<Result> {
    const store = this.#opened()
    return new Promise((resolve, reject) => {
      const latch = this.#latches.beginRead(key)
      const done: ReadDone = (error, found) => {
        this.#latches.endRead(latch)
        if (error === undefined) resolve(resultOf(found))
        else reject(error)
      }
      if (staleMs) store.getStale(key, staleMs, done, call)
      else store.get(key, 0, done, call)
    })
  }

  /** Unlike a plain read, one at a fresh snapshot waits for the writes in flight. */
  async #readFresh<Result>(key: Key, options: ReadOptions, resultOf: ResultOf<Result>): Promise<Result> {
    return (await this.track(this.#readAtSnapshot([key], options, resultOf)))[0]!
  }

  async readMany<Result>(
    keys: readonly Formatted[],
    options: ReadOptions,
    resultOf: ResultOf<Result>,
  ): Promise<Result[]> {
    const fullKeys = keys.map((key) => keyOf(this.#span.start, key))
    if (fullKeys.length === 1) return [await this.read(fullKeys[0]!, options, resultOf)]
    return this.#readAtSnapshot(fullKeys, options, resultOf)
  }

  async #readAtSnapshot<Result>(
    fullKeys: readonly Key[],
    options: ReadOptions,
    resultOf: ResultOf<Result>,
  ): Promise<Result[]> {
    const store = this.#opened()
    const call = { sinceMs: store.clock.now(), cancellation: options[CANCELLATION] }
    const open = () => this.openSnapshot(coveringSpan(fullKeys), call.cancellation)
    const snapshot =
      options.while === undefined
        ? (borrowSnapshot(options, store) ?? this.#trySnapshot() ?? ownSnapshot(open()))
        : ownSnapshot(this.#fencing(options).openSnapshot(open))
    try {
      const at = snapshot.openVersion || (await snapshot.version(call.cancellation))
      return await getManyAt(store, fullKeys, at, resultOf, call)
    } finally {
      await snapshot.close()
    }
  }

  /** A snapshot that has its version at once needs no latch. */
  #trySnapshot(readable?: readonly KeySpan[]): IteratorSnapshot | undefined {
    const opened = this.#opened().direct?.tryOpenSnapshot(readable)
    return opened && new OpenedSnapshot(opened)
  }

  /** Opens a snapshot for reads within the span. The caller must close it. */
  snapshotOf(span: KeySpan, cancellation: Cancellation | undefined): IteratorSnapshot {
    const readable = [span]
    return this.#trySnapshot(readable) ?? ownSnapshot(this.openSnapshot(span, cancellation, readable))
  }

  async count(span: KeySpan, options: SnapshotOption, cancellation: Cancellation | undefined): Promise<number> {
    const store = this.#opened()
    if (isEmptySpan(span)) return 0
    const call = { sinceMs: store.clock.now(), cancellation }
    const snapshot = borrowSnapshot(options, store) ?? this.snapshotOf(span, cancellation)
    try {
      return await store.count({ at: await snapshot.version(cancellation), ...span }, call)
    } finally {
      await snapshot.close()
    }
  }

  /** Later writes to the span wait, so that `clear` does not delete them. */
  async clear(options: RangeBounds & SnapshotOption & ClearOptions): Promise<void> {
    const store = this.#opened()
    const span = spanOf(this.#span, options)
    if (isEmptySpan(span)) return
    const { reverse, limit, [CANCELLATION]: cancellation } = options
    const calledAtMs = store.clock.now()
    let latch!: ClearLatch
    const call = (): Call => ({ sinceMs: Math.max(calledAtMs, latch.movedAtMs), cancellation })
    const free = new Promise<void>((resolve) => {
      latch = this.#latches.beginClear(span.start, span.end, () => resolve())
    })
    // An earlier snapshot would show the keys that earlier calls of `clear` are deleting.
    await free
    const held = [span]
    const snapshot = borrowSnapshot(options, store) ?? ownSnapshot(store.openSnapshot(undefined, held, call()))
    try {
      const version = () => snapshot.version(cancellation)
      await clearSpan(this.#forClear(store, latch, call), { span, reverse, limit, held, version })
    } finally {
      this.#latches.endClear(latch)
      await snapshot.close()
    }
  }

  /** Each step of a `clear` gets the time that is left since the last one succeeded. */
  #forClear(store: DatabaseStore, latch: ClearLatch, call: () => Call): ClearedStore {
    const onSuccess = <Result>(result: Result): Result => {
      noteProgress(latch, store.clock.now())
      return result
    }
    return {
      checkWritable: async (span) => store.checkWritable?.(span, call()),
      splitByRange: (span) => store.splitByRange(span),
      scan: (plan) => store.scan(plan, call()).then(onSuccess),
      write: (operations) => store.write(operations, undefined, call()).then(onSuccess),
    }
  }

  /** Later writes to the span wait until the watch has started, so that it sees them. */
  openWatch(plan: WatchPlan): StoreWatch {
    const store = this.#opened()
    const watch = store.watch(plan)
    if (plan.since !== undefined) return watch
    const { start: prefix, end } = this.#span
    const latch = this.#latches.beginSpan(prefix + plan.start, plan.end === null ? end : prefix + plan.end)
    const release = (): void => this.#latches.endSpan(latch)
    const started = store.isStandalone ? watch.started : waitAtMost(store.clock, WATCH_START_MS, watch.started)
    started.then(release, release)
    return watch
  }

  /** Later writes to the span wait until the snapshot has its version. */
  openSnapshot(
    { start, end }: KeySpan,
    cancellation: Cancellation | undefined,
    readable?: readonly KeySpan[],
  ): Promise<OpenSnapshot> {
    const store = this.#opened()
    // A transaction's snapshot exists at once. A latch would only add a check to each later write.
    if (this.#isInTransaction) return store.openSnapshot()
    const latch = this.#latches.beginSpan(start, end)
    const release = (): void => this.#latches.endSpan(latch)
    const opening = store.openSnapshot('shared', readable, { cancellation })
    opening.then(release, release)
    return opening
  }
}
