import { EventEmitter } from 'node:events'
import process from 'node:process'
import { inspect, isDeepStrictEqual } from 'node:util'
import { assert, CordilleraError, type Key, type Version } from '@cordillera/base'
import type { WatchEvent, WatchItem } from '@cordillera/router'
import { AbortError } from '../level-error.js'
import type { AttachedWatch } from './attached-watch.js'
import type { WatchCodec } from './watch-options.js'

/**
 * A mirror lives in the application's memory. One of too wide a span must fail before that runs
 * out.
 */
const DEFAULT_BYTES_MAX = 256 << 20

interface Entry<K, V> {
  readonly key: K
  readonly value: V
  readonly bytes: number
}

/** Indexed by stored key, so that buffers and objects work as keys. */
class MirrorEntries<K, V> extends Map<Key, Entry<K, V>> {
  bytes = 0
}

type Difference<K, V> = [key: K, value: V | undefined, previous: V | undefined]

interface Waiter {
  readonly version: Version
  resolve(): void
  reject(error: unknown): void
}

/**
 * A copy of some entries that keeps itself current. It changes by whole transactions, and iterates
 * in no particular order. After a failure, every read throws, so that old data cannot go unnoticed.
 *
 * - The event `change` has `(key, value, previous)`. `value` is undefined after a deletion, and
 *   `previous` for a new key.
 * - The event `error` has the failure. Without a listener, it becomes a process warning.
 */
export class Mirror<K, V>
  extends EventEmitter<{ change: Difference<K, V>; error: [error: Error] }>
  implements ReadonlyMap<K, V>
{
  readonly #watch: AttachedWatch
  readonly #codec: WatchCodec<K, V>
  readonly #bytesMax: number
  readonly #waiters = new Set<Waiter>()
  #entries = new MirrorEntries<K, V>()
  /** Collects the existing entries after a reset. Readers see the old ones until it is complete. */
  #loading: MirrorEntries<K, V> | undefined
  #version = 0
  #failure: Error | undefined

  /** @internal */
  static async load<K, V>(
    watch: AttachedWatch,
    codec: WatchCodec<K, V>,
    bytesMax = DEFAULT_BYTES_MAX,
  ): Promise<Mirror<K, V>> {
    const mirror = new Mirror(watch, codec, bytesMax)
    void mirror.#follow()
    await mirror.#reach(1)
    return mirror
  }

  private constructor(watch: AttachedWatch, codec: WatchCodec<K, V>, bytesMax: number) {
    super()
    this.#watch = watch
    this.#codec = codec
    this.#bytesMax = bytesMax
  }

  /** The mirror equals a snapshot at this version, except that entries expire a little later. */
  get version(): number {
    return this.#version
  }

  get size(): number {
    return this.#current().size
  }

  /** All callers get the same object, so do not change it. */
  get(key: K): V | undefined {
    return this.#current().get(this.#codec.storedKey(key))?.value
  }

  has(key: K): boolean {
    return this.#current().has(this.#codec.storedKey(key))
  }

  *entries(): Generator<[K, V], undefined> {
    for (const { key, value } of this.#current().values()) yield [key, value]
  }

  *keys(): Generator<K, undefined> {
    for (const { key } of this.#current().values()) yield key
  }

  *values(): Generator<V, undefined> {
    for (const { value } of this.#current().values()) yield value
  }

  [Symbol.iterator](): Generator<[K, V], undefined> {
    return this.entries()
  }

  forEach(callback: (value: V, key: K, map: ReadonlyMap<K, V>) => void, thisArg?: unknown): void {
    for (const [key, value] of this) callback.call(thisArg, value, key, this)
  }

  /**
   * Resolves once the mirror shows every write that was acknowledged before the call. It waits
   * through outages. Rejects with `CLOSED` after `close()`, or with the failure of the mirror.
   */
  async sync(): Promise<void> {
    const version = await this.#watch.sync().catch((error) => Promise.reject(this.#failure ?? error))
    if (this.#watch.isClosed) throw this.#whyEnded()
    if (version > this.#version) await this.#reach(version)
  }

  /** Stops following changes. The entries stay readable. */
  close(): Promise<void> {
    return this.#watch.close()
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  [inspect.custom](): unknown {
    return this.#failure ?? new Map(this)
  }

  #current(): MirrorEntries<K, V> {
    if (this.#failure !== undefined) throw this.#failure
    return this.#entries
  }

  #reach(version: Version): Promise<void> {
    return new Promise((resolve, reject) => this.#waiters.add({ version, resolve, reject }))
  }

  #whyEnded(): Error {
    return this.#failure ?? new CordilleraError('CLOSED', { detail: 'the mirror is closed' })
  }

  async #follow(): Promise<void> {
    try {
      for (let items = await this.#watch.next(); items !== undefined; items = await this.#watch.next()) {
        for (const item of items) if (!this.#watch.isClosed) this.#apply(item)
      }
    } catch (error) {
      this.#failure = error as Error
      this.#entries.clear()
    }
    this.#loading = undefined
    await this.close()
    for (const { reject } of this.#waiters) reject(this.#whyEnded())
    if (this.#failure !== undefined && this.#version > 0) this.#report(this.#failure)
  }

  /** An `error` event without a listener would end the application. */
  #report(failure: Error): void {
    if (this.listenerCount('error') > 0) this.emit('error', failure)
    else if (!(failure instanceof AbortError))
      process.emitWarning(`A Cordillera mirror has stopped: ${failure.message}`)
  }

  #apply({ version, events, reset, more }: WatchItem): void {
    if (reset) this.#loading = new MirrorEntries()
    assert(this.#loading || events.length === 0 || version > this.#version, 'a mirror applies changes in order')
    const entries = this.#loading ?? this.#entries
    const written = events.map((event) => this.#write(entries, event))
    if (entries.bytes > this.#bytesMax) {
      const detail = `the mirror exceeds ${this.#bytesMax} bytes; select fewer keys, or raise maxBytes`
      throw new CordilleraError('OVERLOADED', { detail })
    }
    if (more) return
    const before = this.#entries
    this.#entries = entries
    this.#loading = undefined
    this.#version = version
    for (const waiter of this.#waiters) if (waiter.version <= version && this.#waiters.delete(waiter)) waiter.resolve()
    if (this.listenerCount('change') === 0) return
    for (const difference of before === entries ? written : compare(before, entries)) {
      if (difference !== undefined) this.#announce(difference)
    }
  }

  #write(entries: MirrorEntries<K, V>, event: WatchEvent): Difference<K, V> | undefined {
    const previous = entries.get(event.key)
    entries.bytes -= previous?.bytes ?? 0
    const entry = event.type === 'put' ? this.#codec.tryDecode(event) : undefined
    if (entry === undefined) {
      entries.delete(event.key)
      return previous && [previous.key, undefined, previous.value]
    }
    const { key, value } = entry as { key: K; value: V }
    const bytes = event.key.length + event.value.length
    entries.set(event.key, { key, value, bytes })
    entries.bytes += bytes
    return [key, value, previous?.value]
  }

  /** A listener's error is an uncaught exception, as with any emitter. The mirror goes on. */
  #announce(difference: Difference<K, V>): void {
    try {
      this.emit('change', ...difference)
    } catch (error) {
      process.nextTick(() => {
        throw error
      })
    }
  }
}

function* compare<K, V>(before: MirrorEntries<K, V>, after: MirrorEntries<K, V>): Generator<Difference<K, V>> {
  for (const [stored, { key, value }] of before) if (!after.has(stored)) yield [key, undefined, value]
  for (const [stored, { key, value }] of after) {
    const previous = before.get(stored)
    if (previous === undefined || !isDeepStrictEqual(previous.value, value)) yield [key, value, previous?.value]
  }
}
