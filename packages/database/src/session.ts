import { badRequest, type Clock, CordilleraError, type Key, NO_BYTES, unpooledCopy, withinWait } from '@cordillera/base'
import {
  type CoordinationClient,
  LeaseSession,
  type LockLease,
  lockUnanswered,
  queuePrefix,
  SESSION_TTL_MS,
} from '@cordillera/coordination'
import { refuseNativeWrite } from '@cordillera/ranges'
import { boundOf, type Encoding, type Encodings, formatValue, storedValueOf } from './encodings/formats.js'
import { AbortError, LevelError, notInTransaction } from './level-error.js'
import { LOSS, Lock } from './locks/lock.js'
import { checkOnlyOptions, OPTIONS } from './options/call-options.js'
import type { Encoded, Fixed, Typed, ValueEncoded } from './options/call-types.js'
import type { SublevelOf } from './options/read-options.js'
import type { DatabaseStore } from './store/database-store.js'
import { afterOpening, type Lifecycle, untilAborted } from './waiting.js'

interface InLevel<K, V> {
  /** Use the keys, lock names and encodings of this sublevel. */
  readonly sublevel?: SublevelOf<K, V> | null | undefined
}

export interface SessionOptions<K, V> extends InLevel<K, V> {
  /**
   * How long the session's keys and locks outlive its process, in milliseconds. From 10,000 to
   * 3,600,000; by default 15,000.
   */
  readonly ttl?: number | undefined
}

export interface ObserveOptions<V> extends InLevel<unknown, V> {
  /** Encodes the holder's value. Defaults to the value encoding of the database or sublevel. */
  readonly valueEncoding?: unknown
  /** Stop waiting once this is aborted, with `LEVEL_ABORTED`. */
  readonly signal?: AbortSignal | undefined
}

export interface SessionPutOptions<K, V> extends InLevel<K, V> {
  /** Defaults to the key encoding of the database or sublevel. */
  readonly keyEncoding?: unknown
  /** Defaults to the value encoding of the database or sublevel. */
  readonly valueEncoding?: unknown
  /**
   * Gets `'taken'` when a renewal finds that somebody else has written or deleted the key. Gets
   * `'expired'` when the key was not renewed within its `ttl`; the session then puts it again.
   * The next successful `put` of the key replaces this function.
   */
  readonly onLost?: ((reason: 'expired' | 'taken') => void) | undefined
}

export interface LockOptions<V> extends ObserveOptions<V> {
  /**
   * Fail with `LOCK_HELD` after this many milliseconds. 0 only tries. By default there is no limit.
   * If the database does not answer, or is still opening, the call fails with `UNAVAILABLE` one
   * second later, but not within its first two seconds.
   */
  readonly wait?: number | undefined
  /** The value that `observe` reports. Above 4,000 bytes, the call fails with `VALUE_TOO_LARGE`. */
  readonly value?: V | undefined
}

/** The holder of a lock. */
export interface Leader<V> {
  /** Undefined if the holder gave no value, or an empty one. */
  readonly value: V | undefined
  /** The `token` of the holder's lock. */
  readonly token: number
}

/** The parts of a database that its sessions and observers use. */
export interface SessionHost {
  readonly db: Lifecycle
  readonly clock: Clock
  readonly keyspace: string
  opened(): DatabaseStore
  /** Throws unless the sublevel belongs to the database. Without one, returns the database. */
  levelOf(sublevel: unknown): Encodings
  storedKeyOf(key: unknown, options: SessionPutOptions<unknown, unknown>): Key
  afterEarlierReads(key: Key, write: () => Promise<void>): Promise<void>
}

/** Keeps keys and locks alive while this process runs. See `Cordillera.session`. */
export class Session<KDefault = string, VDefault = string> {
  /** How long its keys and locks outlive the process, in milliseconds. */
  readonly ttl: number
  readonly #host: SessionHost
  readonly #sublevel: SessionOptions<KDefault, VDefault>['sublevel']
  /** Undefined while the session is idle: without keys, locks or pending calls. */
  #leases: LeaseSession | undefined
  #pendingCalls = 0
  #isClosed = false

  /** @internal */
  constructor(host: SessionHost, options: SessionOptions<KDefault, VDefault> | null | undefined) {
    checkOnlyOptions('session()', OPTIONS.session, options)
    const { ttl = SESSION_TTL_MS.default, sublevel } = options ?? {}
    if (!Number.isInteger(ttl) || ttl < SESSION_TTL_MS.min || ttl > SESSION_TTL_MS.max)
      throw badRequest(
        `the ttl of a session must be a whole number from ${SESSION_TTL_MS.min} to ${SESSION_TTL_MS.max} ms`,
      )
    host.levelOf(sublevel)
    this.ttl = ttl
    this.#host = host
    this.#sublevel = sublevel
  }

  /**
   * Writes an entry that ends with the session. If an outage ends it earlier, the session puts it
   * again. If anybody else writes or deletes the key, the session lets it go. `onLost` reports both.
   *
   * It fails with `BAD_REQUEST` beyond 10,000 keys, with `VALUE_TOO_LARGE` above 4 KiB, and with
   * `CLOSED` once the session is closed. It runs no hooks and emits no `write` event.
   */
  put<K = KDefault, V = VDefault>(
    key: K,
    value: V | VDefault,
    options: SessionPutOptions<K, V> & Encoded<K, V, KDefault, VDefault>,
  ): Promise<void>
  put<K = KDefault, V = VDefault>(
    key: Fixed<K>,
    value: Fixed<V>,
    options?: Typed<SessionPutOptions<K, V>, K, V> | null,
  ): Promise<void>
  async put<K, V>(key: K, value: V, options?: SessionPutOptions<K, V> | null): Promise<void> {
    options = checkOnlyOptions('put() of a session', ['sublevel', 'keyEncoding', 'valueEncoding', 'onLost'], options)
    const onLost = options?.onLost
    if (onLost !== undefined && typeof onLost !== 'function') throw badRequest('onLost must be a function')
    // An error of the application must not reach the store's timer, where it would stop the store.
    const report: typeof onLost = onLost && ((reason) => void Promise.resolve(reason).then(onLost))
    const host = this.#host
    const within = { ...options, sublevel: options?.sublevel ?? this.#sublevel }
    const stored = host.storedKeyOf(key, within)
    const refusal = refuseNativeWrite(stored)
    if (refusal !== undefined) throw refusal
    const bytes = encodeValue(host, value, within)
    return whenOpen(host, (store) =>
      this.#withLeases(store, (leases) => host.afterEarlierReads(stored, () => leases.put(stored, bytes, report))),
    )
  }

  /**
   * Waits until this call holds the lock. Waiters get it in the order in which they came, even
   * within one session. A name has 1 to 1,024 bytes, none of them zero, and is separate from the
   * keys.
   *
   * It waits through outages. When `wait` is over, it fails with `LOCK_HELD` and the holder's `id`
   * and `token` in `details.holder`, or with `UNAVAILABLE`. It fails with `OVERLOADED` if 1,000
   * others already wait, and with `CLOSED` if the session closes. `details.holder` is missing while
   * a lock that was broken runs out.
   */
  lock<V = VDefault>(name: string, options: LockOptions<V> & ValueEncoded): Promise<Lock>
  lock<V = VDefault>(name: string, options?: Typed<LockOptions<V>, unknown, V> | null): Promise<Lock>
  async lock<V>(name: string, options?: LockOptions<V> | null): Promise<Lock> {
    options = checkOnlyOptions('lock()', [...OPTIONS.observe, 'wait', 'value'], options)
    const { wait: waitMs = Number.POSITIVE_INFINITY, signal, value } = options ?? {}
    if (typeof waitMs !== 'number' || !(waitMs >= 0)) throw badRequest('wait must be a number of at least 0')
    const host = this.#host
    const within = { ...options, sublevel: options?.sublevel ?? this.#sublevel }
    const prefix = prefixOf(host, name, within)
    const bytes = value === undefined ? NO_BYTES : encodeValue(host, value, within)
    const endMs = host.clock.now() + waitMs
    const givenUp = new AbortController()
    let acquiring: Promise<LockLease> | undefined
    const acquire = async (store: DatabaseStore): Promise<[LockLease, object]> => {
      const request = { value: bytes, waitMs: Math.max(0, endMs - host.clock.now()), signal: givenUp.signal }
      acquiring = this.#withLeases(store, (leases) => leases.lock(prefix, request))
      return [await store.keepAlive(acquiring), store.source]
    }
    try {
      const acquired = untilAborted(signal, () => whenOpen(host, acquire))
      return new Lock(...(await withinWait(host.clock, waitMs, acquired, lockUnanswered)))
    } catch (error) {
      givenUp.abort()
      // The lock may have come at the same moment.
      acquiring?.then((lease) => lease.release()).catch(() => {})
      throw error
    }
  }

  /**
   * Runs `run` with the lock, releases it, and returns the result. It fails like {@link lock}.
   * If the lock is lost or its session closes before `run` returns or calls `lock.release()`, it
   * fails with `LOCK_LOST` afterwards. That neither stops `run` nor undoes its work, so pass the
   * lock as `while` to your writes.
   */
  withLock<Result, V = VDefault>(
    name: string,
    run: (lock: Lock) => Result | Promise<Result>,
    options: LockOptions<V> & ValueEncoded,
  ): Promise<Result>
  withLock<Result, V = VDefault>(
    name: string,
    run: (lock: Lock) => Result | Promise<Result>,
    options?: Typed<LockOptions<V>, unknown, V> | null,
  ): Promise<Result>
  async withLock<Result, V>(
    name: string,
    run: (lock: Lock) => Result | Promise<Result>,
    options?: LockOptions<V> | null,
  ): Promise<Result> {
    if (typeof run !== 'function') throw badRequest('the second argument of withLock() must be a function')
    const lock = await this.lock<V>(name, options)
    try {
      const result = await run(lock)
      const loss = lock[LOSS]
      if (loss === undefined) return result
      throw new CordilleraError('LOCK_LOST', {
        detail: `the function of withLock() has finished, but its lock ${loss}, so another holder may have run meanwhile; if that does no harm, catch this error`,
      })
    } finally {
      await lock.release()
    }
  }

  /** Resolves when this process leads. It is {@link lock} with a value for `db.observe`. */
  campaign<V = VDefault>(name: string, value: V, options: Omit<LockOptions<V>, 'value'> & ValueEncoded): Promise<Lock>
  campaign<V = VDefault>(
    name: string,
    value: Fixed<V>,
    options?: Typed<Omit<LockOptions<V>, 'value'>, unknown, V> | null,
  ): Promise<Lock>
  async campaign<V>(name: string, value: V, options?: Omit<LockOptions<V>, 'value'> | null): Promise<Lock> {
    options = checkOnlyOptions('campaign()', [...OPTIONS.observe, 'wait'], options)
    return this.lock<V>(name, { ...options, value: value ?? (null as V) })
  }

  /**
   * Deletes the session's keys, releases its locks and ends its waits. `db.close()` does so too.
   */
  async close(): Promise<void> {
    this.#isClosed = true
    await this.#leases?.close()
    this.#host.db.detachResource(this)
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  async #withLeases<Result>(store: DatabaseStore, call: (leases: LeaseSession) => Promise<Result>): Promise<Result> {
    if (this.#isClosed) throw new CordilleraError('CLOSED', { detail: 'the session is closed' })
    if (this.#leases === undefined) {
      this.#leases = new LeaseSession(coordinationOf(store), this.ttl, () => this.#detachIfIdle())
      this.#host.db.attachResource(this)
    }
    this.#pendingCalls++
    try {
      return await call(this.#leases)
    } finally {
      this.#pendingCalls--
      this.#detachIfIdle()
    }
  }

  /** The database must not keep an idle session, because many are used once and never closed. */
  #detachIfIdle(): void {
    if (this.#pendingCalls > 0 || this.#leases?.hasLeases) return
    // The database may have another store by the next call.
    this.#leases = undefined
    this.#host.db.detachResource(this)
  }
}

/**
 * The result of `db.observe()`. It yields a {@link Leader}, or undefined while the lock is free.
 */
export class Observer<V> implements AsyncIterableIterator<Leader<V> | undefined> {
  readonly #host: SessionHost
  readonly #signal: AbortSignal | undefined
  readonly #stop = new AbortController()
  readonly #leaders: AsyncGenerator<Leader<V> | undefined, undefined>

  /** @internal */
  constructor(host: SessionHost, name: string, options: ObserveOptions<V> | null | undefined) {
    checkOnlyOptions('observe()', OPTIONS.observe, options)
    this.#host = host
    this.#signal = options?.signal
    this.#leaders = this.#read(prefixOf(host, name, options ?? {}), encodingOf(host, options ?? {}))
  }

  next(): Promise<IteratorResult<Leader<V> | undefined, undefined>> {
    return this.#leaders.next()
  }

  async return(): Promise<IteratorResult<Leader<V> | undefined, undefined>> {
    await this.close()
    return { done: true, value: undefined }
  }

  /** Ends the iteration without an error. */
  async close(): Promise<void> {
    this.#stop.abort()
    this.#host.db.detachResource(this)
  }

  [Symbol.asyncIterator](): this {
    return this
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  async *#read(prefix: Key, encoding: Encoding<V>): AsyncGenerator<Leader<V> | undefined, undefined> {
    const { signal: closed } = this.#stop
    const either = this.#signal ? AbortSignal.any([closed, this.#signal]) : closed
    try {
      const store = await untilAborted(either, () => whenOpen(this.#host, async (opened) => opened))
      const holders = coordinationOf(store).observe(prefix, either)
      this.#host.db.attachResource(this)
      for (;;) {
        const { done, value: holder } = await store.keepAlive(untilAborted(either, () => holders.next()))
        if (done) throw new AbortError(either.reason)
        yield holder && { value: decodeValue(encoding, holder.value), token: holder.token }
      }
    } catch (error) {
      if (!closed.aborted) throw error
    } finally {
      await this.close()
    }
  }
}

function whenOpen<Result>(host: SessionHost, use: (store: DatabaseStore) => Promise<Result>): Promise<Result> {
  return afterOpening(host.db, async () => use(host.opened()))
}

function coordinationOf(store: DatabaseStore): CoordinationClient {
  store.assertWritable?.()
  const { coordination } = store
  if (coordination === undefined) throw notInTransaction()
  return coordination
}

function prefixOf(host: SessionHost, name: unknown, { sublevel }: InLevel<unknown, unknown>): Key {
  if (typeof name !== 'string' || name === '') throw badRequest('the name of a lock must be a string that is not empty')
  return queuePrefix(host.keyspace, boundOf('', (host.levelOf(sublevel).prefix ?? '') + name))
}

function encodingOf<V>(host: SessionHost, { sublevel, valueEncoding }: ObserveOptions<V>): Encoding<V> {
  return host.levelOf(sublevel).valueEncoding(valueEncoding)
}

function encodeValue(host: SessionHost, value: unknown, options: ObserveOptions<unknown>): Uint8Array {
  if (value === null || value === undefined)
    throw new LevelError('LEVEL_INVALID_VALUE', 'Value cannot be null or undefined')
  return unpooledCopy(storedValueOf(encodingOf(host, options).encode(value)))
}

function decodeValue<V>(encoding: Encoding<V>, bytes: Uint8Array): V | undefined {
  try {
    return bytes.length === 0 ? undefined : encoding.decode(formatValue(bytes, encoding.format))
  } catch (cause) {
    throw new LevelError('LEVEL_DECODE_ERROR', "Could not decode the holder's value. Check the encodings", cause)
  }
}
