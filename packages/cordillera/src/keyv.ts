// biome-ignore-all lint/suspicious/noExplicitAny: Keyv 5 and 6 declare different types for values
import { EventEmitter } from 'node:events'
import { badRequest, hasCode } from '@cordillera/base'
import type { Sublevel } from '@cordillera/database'
import {
  type AdapterOptions,
  type AnyLevel,
  adapterLevel,
  EXPIRED,
  keyTextOf,
  ttlOf,
} from './adapters/adapter-level.js'
import { PerKeyWriteQueue } from './adapters/per-key-write-queue.js'

/**
 * A store for Keyv, in the sublevel `keyv`. Give each `Keyv` a store of its own, because it sets the
 * store's namespace. The database stays open when Keyv disconnects.
 */
export class KeyvCordillera extends EventEmitter {
  /** Keyv 5 iterates only over the dialects that it knows, and this is the closest one. */
  readonly opts = { dialect: 'etcd', url: '' }
  /** Keyv sets this. `clear` and `iterator` cover only this namespace. */
  namespace: string | undefined = undefined
  readonly #level: () => Sublevel
  readonly #writeQueue: PerKeyWriteQueue
  #isKeyv6 = false

  constructor(db: AnyLevel, options: AdapterOptions = {}) {
    super()
    this.#writeQueue = new PerKeyWriteQueue(db)
    this.#level = adapterLevel(db, 'keyv', options)
  }

  /** Only Keyv 6 asks for this. Without capabilities, it passes `ttl` as Keyv 5 does. */
  get capabilities(): undefined {
    this.#isKeyv6 = true
    return undefined
  }

  get #prefix(): string {
    return `${this.namespace ?? ''}\0`
  }

  #storedKeyOf(key: string): string {
    return this.#prefix + keyTextOf(this.#level(), key)
  }

  async get(key: string): Promise<any> {
    return this.#writeQueue.read(this.#storedKeyOf(key), (stored) => this.#level().get(stored))
  }

  async getMany(keys: string[]): Promise<any[]> {
    return Promise.all(keys.map((key) => this.get(key)))
  }

  async has(key: string): Promise<boolean> {
    return this.#writeQueue.read(this.#storedKeyOf(key), (stored) => this.#level().has(stored))
  }

  // Keyv 6 sets `namespace` only if the store has `hasMany`, `setMany` and `deleteMany`.
  async hasMany(keys: string[]): Promise<boolean[]> {
    return Promise.all(keys.map((key) => this.has(key)))
  }

  /** `ttl` is in milliseconds. By default or with 0, it never ends. A negative one ends at once. */
  async set(key: string, value: string, ttl?: number): Promise<boolean> {
    if (typeof value !== 'string') throw badRequest("the store takes only strings; leave Keyv's serialization on")
    const expiry = typeof ttl === 'number' && ttl < 0 ? EXPIRED : ttlOf(ttl)
    await this.#writeQueue.write(this.#storedKeyOf(key), (stored) => this.#level().put(stored, value, expiry))
    return true
  }

  /** Resolves to `true` for each entry. It is not atomic. */
  async setMany(entries: { key: string; value: any; ttl?: number }[]): Promise<any> {
    return Promise.all(entries.map(({ key, value, ttl }) => this.set(key, value, ttl)))
  }

  /** Resolves to true if the key existed. Of concurrent calls for one entry, only one does. */
  async delete(key: string): Promise<boolean> {
    return this.#writeQueue.alone(this.#storedKeyOf(key), async (stored) => {
      const entry = await this.#level().getEntry(stored)
      if (entry === undefined) return false
      try {
        await this.#level().del(stored, { ifVersion: entry.version })
        return true
      } catch (error) {
        if (!hasCode(error, 'VERSION_MISMATCH')) throw error
        // Unlike a loop, a transaction cannot be starved by other writers.
        return this.#level().transaction(async (tx) => (await tx.has(stored)) && tx.del(stored).then(() => true))
      }
    })
  }

  /** Tells Keyv 6 which keys existed, and Keyv 5 whether all did. It is not atomic. */
  async deleteMany(keys: string[]): Promise<any> {
    const existed = await Promise.all(keys.map((key) => this.delete(key)))
    return this.#isKeyv6 ? existed : !existed.includes(false)
  }

  async clear(): Promise<void> {
    const prefix = this.#prefix
    await this.#writeQueue.clear(() => this.#level().clear({ prefix }))
  }

  /** Yields `[key, value]` in the order of the keys. */
  async *iterator(): AsyncGenerator<any[], void> {
    const prefix = this.#prefix
    for await (const [key, value] of this.#level().iterator({ prefix })) yield [key.slice(prefix.length), value]
  }
}
