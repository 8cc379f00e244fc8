import { Buffer } from 'node:buffer'
import type { CordilleraError, Key, Version } from '@cordillera/base'
import { keyspaceSpan, type VersionedValue } from '@cordillera/ranges'
import { type Isolation, runTransaction, type TransactionHost, type TransactionView } from '@cordillera/router'
import {
  type AbstractDatabaseHooks,
  type AbstractDatabaseOptions,
  type AbstractGetOptions,
  AbstractLevel,
  type AbstractOpenOptions,
  type AbstractSublevel,
  type Transcoder,
} from 'abstract-level'
import type { StartEndOptions } from 'classic-level'
import { CallOrder } from './call-order.js'
import { clearSpan } from './clear-span.js'
import { DatabaseIterator, type IteratorOptions } from './database-iterator.js'
import { borrow, DatabaseSnapshot, NO_SNAPSHOT, ownSnapshot, type SnapshotOption } from './database-snapshot.js'
import type { DatabaseStore, OpenSnapshot, StoredSpans, WriteOperation, WriteWishes } from './database-store.js'
import { boundOf, bytesOf, type Format, type Formatted, formatValue, keyOf } from './formats.js'
import { above, isEmptySpan, type KeySpan, type RangeBounds, spanOf } from './key-span.js'
import { LevelError } from './level-error.js'
import { TransactionStore } from './transaction-store.js'
import { type TimeToLive, type WriteCondition, wishesOf } from './write-options.js'

/** Gives the database what it stands on when it opens; rejects with what the opening is to fail with. */
export type OpenStore = (options: StoreOptions) => Promise<DatabaseStore>

export interface StoreOptions {
  readonly keyspace: string
  readonly createIfMissing: boolean
  readonly errorIfExists: boolean
}

export interface DatabaseParts {
  readonly keyspace: string
  readonly openStore: OpenStore
  /** Of a transaction: the database that it is of, whose sublevels are its own as well. */
  readonly within?: object
  /** It is neither made nor found by being opened. */
  readonly isRemote?: boolean
}

export interface TransactionOptions {
  /**
   * `snapshot`: what is read is of one moment, and nobody else has written what it writes since. `serializable`: nobody
   * has written what it has *read*, either, absent keys of an iterated range included, so that transactions have the
   * effect of running one after the other.
   *
   * @defaultValue `'snapshot'`
   */
  readonly isolation?: Isolation | undefined
}

/** What there is under a key. */
export interface DatabaseEntry<V> {
  readonly value: V
  readonly version: number
}

export interface EntryOptions<K, V> extends AbstractGetOptions<K, V> {
  /** Where the key is, as in a batch: one of this database's own. */
  readonly sublevel?: AbstractSublevel<unknown, Formatted, K, V> | null | undefined
}

export interface DatabaseOptions<K, V> extends AbstractDatabaseOptions<K, V> {}

/** `classic-level`'s, except `getSync`. */
const MANIFEST = {
  encodings: { buffer: true, utf8: true, view: true },
  has: true,
  createIfMissing: true,
  errorIfExists: true,
  explicitSnapshots: true,
  additionalMethods: { approximateSize: true, compactRange: true },
  signals: { iterators: true },
} as const

const TRANSACTION_MANIFEST = { ...MANIFEST, additionalMethods: {} } as const
const REMOTE_MANIFEST = { ...MANIFEST, createIfMissing: false, errorIfExists: false } as const

/**
 * A keyspace as an `AbstractLevel`: sorted bytes, with the encodings, sublevels, hooks and events of that.
 *
 * - A write that has resolved is durable. A batch takes effect whole or not at all.
 * - Reads see everything that was acknowledged, to anybody, before they were called. What a read sees is fixed at its call:
 *   a `get` reads one value, linearizably; `getMany`, `hasMany`, iterators and `snapshot()` read at one snapshot. No later
 *   write of this database can be seen by them; writes of others that come at the same time can. Writes that were called
 *   earlier and are not acknowledged may be seen or not.
 * - A write can be told to take effect only on a version that was read, and an entry to end by itself: {@link WriteCondition},
 *   {@link TimeToLive}. What has ended is seen by no read, and takes no room a minute or so later.
 * - `clear` is not atomic: it deletes in batches what is there when it is called, or in its snapshot.
 * - `close` waits for what was called before it, transactions with their functions included, but for iterators, which it ends. What
 *   is called later is refused (`LEVEL_DATABASE_NOT_OPEN`).
 * - Keys have at most 4 KiB, empty ones among them, values 1 MiB, batches 4 MiB: KEY_TOO_LARGE, VALUE_TOO_LARGE and
 *   BATCH_TOO_LARGE. Beside these, operations fail with the codes of the engine (`UNAVAILABLE`: surely nothing was written,
 *   `OUTCOME_UNKNOWN`, `DISK_FULL`, `SNAPSHOT_EXPIRED`, …) and those of `abstract-level`.
 * - Memory that is handed in may be used again once the call has returned, of a database that is open; while it opens, operations
 *   wait in `abstract-level`, which keeps what it was given. What is handed out is the caller's.
 */
export class Cordillera<KDefault = string, VDefault = string> extends AbstractLevel<Formatted, KDefault, VDefault> {
  // biome-ignore lint/suspicious/noExplicitAny: with `this` in it, no function that takes an `AbstractLevel` takes a Cordillera.
  declare hooks: AbstractDatabaseHooks<any>
  readonly #parts: DatabaseParts
  readonly #within: KeySpan
  readonly #order = new CallOrder()
  /** Under way, of those that take several steps of the store or wait for their turn. */
  readonly #calls = new Set<Promise<unknown>>()
  #store: DatabaseStore | undefined

  /** Use `open()`. */
  constructor(parts: DatabaseParts, options?: DatabaseOptions<KDefault, VDefault>) {
    super(parts.isRemote ? REMOTE_MANIFEST : parts.within ? TRANSACTION_MANIFEST : MANIFEST, options)
    this.#parts = parts
    this.#within = keyspaceSpan(parts.keyspace)
  }

  /** The name of the keyspace. */
  get keyspace(): string {
    return this.#parts.keyspace
  }

  /** As `get`, with the version of the entry: what `ifVersion` of a later write may name. Undefined: there is none. */
  async getEntry<K = KDefault, V = VDefault>(
    key: K,
    options?: EntryOptions<K, V> | null,
  ): Promise<DatabaseEntry<V> | undefined> {
    const { sublevel, ...rest } = options ?? {}
    let version: Version = 0
    const onVersion = (found: Version): void => {
      version = found
    }
    const noting = { ...rest, onVersion }
    const value = await (sublevel
      ? this.#getIn(sublevel as unknown as Sublevel, key, noting)
      : this.get<K, V>(key, noting))
    return value === undefined ? undefined : { value, version }
  }

  /**
   * What keys from `start` up to `end` take on disk, in bytes: an estimate, of one copy, in which what was written lately does not
   * show. There is none within a transaction (`LEVEL_NOT_SUPPORTED`).
   */
  approximateSize(start: KDefault, end: KDefault): Promise<number>
  approximateSize<K = KDefault>(start: K, end: K, options: StartEndOptions<K>): Promise<number>
  async approximateSize<K>(...bounds: SpanArguments<K>): Promise<number> {
    return this.#onDisk(bounds, (spans, span) => (isEmptySpan(span) ? 0 : spans.approximateBytes(span)))
  }

  /**
   * Gives back the room on disk that deleted and overwritten values of these keys take, wherever they are, but for what a snapshot may
   * still see: what was there a second or so ago, or when the oldest snapshot that is open was opened. As `approximateSize`.
   */
  compactRange(start: KDefault, end: KDefault): Promise<void>
  compactRange<K = KDefault>(start: K, end: K, options: StartEndOptions<K>): Promise<void>
  async compactRange<K>(...bounds: SpanArguments<K>): Promise<void> {
    return this.#onDisk(bounds, (spans, span) => (isEmptySpan(span) ? undefined : spans.compact(span)))
  }

  async _open(options: AbstractOpenOptions): Promise<void> {
    const { keyspace, openStore } = this.#parts
    const { createIfMissing = true, errorIfExists = false } = options
    this.#store = await openStore({ keyspace, createIfMissing, errorIfExists })
  }

  async _close(): Promise<void> {
    await Promise.allSettled(this.#calls)
    const store = this.#store
    this.#store = undefined
    await store?.close()
  }

  _put(key: Formatted, value: Formatted, options: WriteCondition & TimeToLive): Promise<void> {
    const bytes = bytesOf(value)
    return this.#write(this.#keyOf(key), bytes, bytes !== value, wishesOf(options))
  }

  _del(key: Formatted, { ifVersion }: WriteCondition): Promise<void> {
    return this.#write(this.#keyOf(key), undefined, true, ifVersion === undefined ? undefined : wishesOf({ ifVersion }))
  }

  async _batch(operations: readonly BatchOperation[]): Promise<void> {
    if (operations.length === 0) return
    const writes = operations.map((operation): WriteOperation => {
      const key = this.#keyOf(this.#prefixed(operation))
      if (operation.type === 'put') return { key, value: ownBytesOf(operation.value), ...wishesOf(operation) }
      return { key, value: undefined, ...wishesOf({ ifVersion: operation.ifVersion }) }
    })
    const store = this.#opened()
    await this.#inTurn(writes, () => store.write(writes))
  }

  _get(key: Formatted, options: ReadOptions): Promise<Formatted | undefined> {
    return this.#read(this.#keyOf(key), options, valueIn(options.valueEncoding, options.onVersion))
  }

  _has(key: Formatted, options: ReadOptions): Promise<boolean> {
    return this.#read(this.#keyOf(key), options, isFound)
  }

  _getMany(keys: readonly Formatted[], options: ReadOptions): Promise<(Formatted | undefined)[]> {
    return this.#track(this.#readMany(keys, options, valueIn(options.valueEncoding)))
  }

  _hasMany(keys: readonly Formatted[], options: ReadOptions): Promise<boolean[]> {
    return this.#track(this.#readMany(keys, options, isFound))
  }

  _iterator(options: RangeBounds & IteratorOptions & SnapshotOption): DatabaseIterator {
    const store = this.#opened()
    const span = spanOf(this.#within, options)
    const isEmpty = isEmptySpan(span) || options.limit === 0
    const snapshot = borrow(options, store) ?? (isEmpty ? NO_SNAPSHOT : ownSnapshot(this.#openSnapshot(span)))
    const parts = { store, prefix: this.#within.start, span, snapshot }
    return new DatabaseIterator(this as unknown as AbstractLevel<Formatted, unknown, unknown>, options, parts)
  }

  _snapshot(options: object): DatabaseSnapshot {
    return new DatabaseSnapshot(options, this.#opened().source, this.#openSnapshot(this.#within))
  }

  _clear(options: RangeBounds & SnapshotOption & ClearOptions): Promise<void> {
    return this.#track(this.#clear(options))
  }

  /** Later writes wait until all is deleted: what they write is none of it. */
  async #clear(options: RangeBounds & SnapshotOption & ClearOptions): Promise<void> {
    const store = this.#opened()
    const span = spanOf(this.#within, options)
    if (isEmptySpan(span)) return
    const free = new Promise<void>((resolve) => this.#order.whenSpanFree(span.start, span.end, resolve))
    const hold = this.#order.beginSpan(span.start, span.end)
    const snapshot = borrow(options, store) ?? ownSnapshot(store.openSnapshot())
    try {
      await free
      const { reverse, limit } = options
      await clearSpan(store, { span, reverse, limit, version: () => snapshot.version() })
    } finally {
      this.#order.endSpan(hold)
      await snapshot.close()
    }
  }

  /**
   * Runs a function whose reads and writes are one transaction, over any keys of the database, and returns what it
   * returns.
   *
   * `tx` is a database with this one's encodings, hooks and sublevels (`tx.sublevel(name)`, or the
   * `sublevel` option of `tx.batch` with one of this database's own). It reads one snapshot, and its own writes over
   * that; these are written when the function has resolved, all or none, and only then events tell of them. Nothing is
   * locked before. When the function throws nothing is written.
   *
   * When others came first the function runs again, on a new snapshot, until 10 s after the first time: what it does
   * besides using `tx` must bear that. After that it rejects with TRANSACTION_CONFLICT: nothing was written, and a
   * later try may succeed. After OUTCOME_UNKNOWN it never runs again. At most 4 MiB are written; transactions do not
   * nest (`LEVEL_NOT_SUPPORTED`). Closing the database waits for the function, which therefore must not wait for that.
   */
  async transaction<Result>(
    run: (tx: Cordillera<KDefault, VDefault>) => Result | Promise<Result>,
    options: TransactionOptions = {},
  ): Promise<Result> {
    if (this.status === 'opening') return this.deferAsync(() => this.transaction(run, options))
    const { transactions } = this.#opened()
    if (transactions === undefined) throw new LevelError('LEVEL_NOT_SUPPORTED', 'Transactions do not nest')
    const { isolation = 'snapshot' } = options
    if (isolation !== 'snapshot' && isolation !== 'serializable') {
      throw new TypeError("The option 'isolation' must be 'snapshot' or 'serializable'")
    }
    return this.#track(this.#transact(transactions, isolation, run))
  }

  async #transact<Result>(
    transactions: TransactionHost,
    isolation: Isolation,
    run: (tx: Cordillera<KDefault, VDefault>) => Result | Promise<Result>,
  ): Promise<Result> {
    let events: WriteEvent[] = []
    // Committing is a write like any other.
    const commit: TransactionHost['commit'] = (change) =>
      this.#inTurn(change.mutations, () => transactions.commit(change))
    const result = await runTransaction({ ...transactions, commit }, isolation, (view) => {
      events = []
      return this.#runWithin(view, run, events)
    })
    for (const [name, what] of events) this.emit(name, what)
    return result
  }

  async #runWithin<Result>(
    view: TransactionView,
    run: (tx: Cordillera<KDefault, VDefault>) => Result | Promise<Result>,
    events: WriteEvent[],
  ): Promise<Result> {
    const [keyEncoding, valueEncoding] = [this.keyEncoding(), this.valueEncoding()]
    const openStore: OpenStore = async () => new TransactionStore(view)
    const tx = new Cordillera<KDefault, VDefault>(
      { keyspace: this.keyspace, openStore, within: this },
      { keyEncoding, valueEncoding },
    )
    try {
      await tx.open()
      // Not `postopen`: that is for the database itself.
      tx.hooks.prewrite = this.hooks.prewrite
      tx.hooks.newsub = this.hooks.newsub
      for (const name of ['write', 'clear'] as const) {
        if (this.listenerCount(name) > 0) tx.on(name, (what: unknown) => events.push([name, what]))
      }
      const result = await run(tx)
      if (tx.status === 'open') return result
      throw new LevelError('LEVEL_DATABASE_NOT_OPEN', 'The transaction was closed before its function ended')
    } finally {
      await tx.close()
    }
  }

  #onDisk<K, Result>(
    bounds: SpanArguments<K>,
    act: (spans: StoredSpans, span: KeySpan) => Result | Promise<Result>,
  ): Result | Promise<Result> {
    if (bounds.length < 2) throw new TypeError("The arguments 'start' and 'end' are required")
    if (this.status === 'opening') return this.deferAsync(async () => this.#onDisk(bounds, act))
    const { spans } = this.#opened()
    if (spans === undefined) throw new LevelError('LEVEL_NOT_SUPPORTED', 'Nothing of a transaction is on disk')
    const [start, end, options] = bounds
    const encoding = this.keyEncoding(options?.keyEncoding as Transcoder.MixedEncoding<K, Formatted, K>)
    const bound = (key: K): Key => boundOf(this.#within.start, encoding.encode(key))
    return act(spans, { start: bound(start), end: bound(end) })
  }

  #opened(): DatabaseStore {
    if (this.#store !== undefined && this.status === 'open') return this.#store
    throw new LevelError('LEVEL_DATABASE_NOT_OPEN', 'Database is not open')
  }

  /** `abstract-level` leaves the sublevel to us that is none of this very object's. */
  #prefixed({ key, keyEncoding, sublevel }: BatchOperation): Formatted {
    if (sublevel === undefined || sublevel === null) return key
    if (sublevel.db === this.#parts.within) return sublevel.prefixKey(key, keyEncoding, false)
    throw foreignSublevel()
  }

  /** As `get` of the sublevel, which in a transaction may be one of the database itself. */
  #getIn<K, V>(sublevel: Sublevel, key: K, options: AbstractGetOptions<K, V>): Promise<V | undefined> {
    if (sublevel.db !== this && sublevel.db !== this.#parts.within) throw foreignSublevel()
    sublevel._assertValidKey(key)
    const encoding = sublevel.keyEncoding(options.keyEncoding)
    const whole = sublevel.prefixKey(encoding.encode(key), encoding.format, false)
    const encodings = { keyEncoding: encoding.format, valueEncoding: sublevel.valueEncoding<V>(options.valueEncoding) }
    return this.get<Formatted, V>(whole, { ...options, ...encodings })
  }

  #keyOf(key: Formatted): Key {
    return keyOf(this.#within.start, key)
  }

  /** `isOwn`: nobody else changes the value. */
  #write(key: Key, value: Uint8Array | undefined, isOwn: boolean, wishes: WriteWishes | undefined): Promise<void> {
    const store = this.#opened()
    if (this.#order.isFree(key)) return send(store, key, value, wishes)
    const kept = isOwn || value === undefined ? value : Buffer.from(value)
    return this.#whenFree([key], () => send(store, key, kept, wishes))
  }

  /** Writes these keys once nothing holds them that was called before. */
  #inTurn(writes: readonly { readonly key: Key }[], write: () => Promise<Version>): Promise<Version> {
    if (writes.every(({ key }) => this.#order.isFree(key))) return write()
    return this.#whenFree(
      writes.map(({ key }) => key),
      write,
    )
  }

  #whenFree<Result>(keys: readonly Key[], write: () => Promise<Result>): Promise<Result> {
    const written = new Promise<Result>((resolve, reject) => {
      this.#order.whenFree(keys, () => write().then(resolve, reject))
    })
    return this.#track(written)
  }

  /** Closing waits for it. */
  #track<Result>(call: Promise<Result>): Promise<Result> {
    this.#calls.add(call)
    const onEnd = (): boolean => this.#calls.delete(call)
    call.then(onEnd, onEnd)
    return call
  }

  #read<Result>(key: Key, options: SnapshotOption, resultOf: ResultOf<Result>): Promise<Result> {
    const store = this.#opened()
    const snapshot = borrow(options, store)
    if (snapshot !== undefined) return snapshot.version().then((at) => getAt(store, key, at, resultOf))
    return new Promise((resolve, reject) => {
      const hold = this.#order.beginRead(key)
      store.get(key, 0, (error, found) => {
        this.#order.endRead(hold)
        if (error === undefined) resolve(resultOf(found))
        else reject(error)
      })
    })
  }

  async #readMany<Result>(
    keys: readonly Formatted[],
    options: SnapshotOption,
    resultOf: ResultOf<Result>,
  ): Promise<Result[]> {
    const store = this.#opened()
    const wholes = keys.map((key) => this.#keyOf(key))
    if (wholes.length === 1) return [await this.#read(wholes[0]!, options, resultOf)]
    const snapshot = borrow(options, store) ?? ownSnapshot(this.#openSnapshot(coverOf(wholes)))
    try {
      const at = await snapshot.version()
      return await Promise.all(wholes.map((key) => getAt(store, key, at, resultOf)))
    } finally {
      await snapshot.close()
    }
  }

  /** A snapshot for reads of the span: writes to it that are called later wait until it has its version. */
  #openSnapshot({ start, end }: KeySpan): Promise<OpenSnapshot> {
    const store = this.#opened()
    const hold = this.#order.beginSpan(start, end)
    const release = (): void => this.#order.endSpan(hold)
    const opening = store.openSnapshot()
    opening.then(release, release)
    return opening
  }
}

type SpanArguments<K> = [start: K, end: K, options?: StartEndOptions<K>]

interface ReadOptions extends SnapshotOption {
  readonly valueEncoding: Format
  /** Is told the version of what is found. */
  readonly onVersion?: (version: Version) => void
}

interface ClearOptions {
  readonly reverse: boolean
  /** -1: none. */
  readonly limit: number
}

type BatchOperation = BatchKey &
  (
    | ({ readonly type: 'put'; readonly value: Formatted } & WriteCondition & TimeToLive)
    | ({ readonly type: 'del' } & WriteCondition)
  )

interface BatchKey {
  readonly key: Formatted
  readonly keyEncoding: Format
  readonly sublevel?: Sublevel | null
}

/** Of an `AbstractSublevel`, whose published types do not go together with any format. */
interface Sublevel {
  readonly db: unknown
  prefixKey(key: Formatted, format: Format, isLocal: boolean): Formatted
  _assertValidKey(key: unknown): void
  keyEncoding(encoding: unknown): { readonly format: Format; encode(key: unknown): Formatted }
  valueEncoding<V>(encoding: unknown): Transcoder.PartialDecoder<V>
}

type WriteEvent = readonly [name: 'write' | 'clear', what: unknown]

type ResultOf<Result> = (found: VersionedValue | undefined) => Result

const isFound = (found: VersionedValue | undefined): boolean => found !== undefined

function foreignSublevel(): TypeError {
  return new TypeError('The sublevel must be one of this database')
}

function valueIn(format: Format, onVersion?: (version: Version) => void): ResultOf<Formatted | undefined> {
  return (found) => {
    if (found === undefined) return undefined
    onVersion?.(found.version)
    return formatValue(found.value, format)
  }
}

/** As `bytesOf`, in memory that nobody else changes. */
function ownBytesOf(value: Formatted): Uint8Array {
  const bytes = bytesOf(value)
  return bytes === value ? Buffer.from(bytes) : bytes
}

function send(
  store: DatabaseStore,
  key: Key,
  value: Uint8Array | undefined,
  wishes: WriteWishes | undefined,
): Promise<void> {
  return new Promise((resolve, reject) => {
    const done = (error: CordilleraError | undefined): void => {
      if (error === undefined) resolve()
      else reject(error)
    }
    if (value === undefined) store.delete(key, done, wishes)
    else store.put(key, value, done, wishes)
  })
}

function getAt<Result>(store: DatabaseStore, key: Key, at: Version, resultOf: ResultOf<Result>): Promise<Result> {
  return new Promise((resolve, reject) => {
    store.get(key, at, (error, found) => {
      if (error === undefined) resolve(resultOf(found))
      else reject(error)
    })
  })
}

/** The smallest span that holds these keys, of which there is one at least. */
function coverOf(keys: readonly Key[]): KeySpan {
  let first = keys[0]!
  let last = first
  for (const key of keys) {
    if (key < first) first = key
    if (key > last) last = key
  }
  return { start: first, end: above(last) }
}
