// biome-ignore-all lint/suspicious/noExplicitAny: Keyv 5 and 6 declare different types for values
import { EventEmitter } from 'node:events'
import type { Sublevel } from '@cordillera/database'
import { type AdapterOptions, type AnyLevel, adapterLevel, ttlOf } from './adapters/adapter-level.js'

/**
 * A store for Keyv, in the sublevel `keyv`. Give each `Keyv` a store of its own, because it sets the
 * store's namespace. The database stays open when Keyv disconnects.
 */
export class KeyvCordillera extends EventEmitter {
  /** Keyv 5 iterates only over the dialects that it knows, and this is the closest one. */
  readonly opts = { dialect: 'etcd', url: '' }
  /** Keyv sets this. `clear` and `iterator` cover only this namespace. */
  namespace: string | undefined = undefined
  readonly #level: Sublevel

  constructor(db: AnyLevel, options: AdapterOptions = {}) {
    super()
    this.#level = adapterLevel(db, 'keyv', options)
  }

  get #prefix(): string {
    return `${this.namespace ?? ''}\0`
  }

  async get(key: string): Promise<any> {
    return this.#level.get(this.#prefix + key)
  }

  async getMany(keys: string[]): Promise<any[]> {
    return this.#level.getMany(keys.map((key) => this.#prefix + key))
  }

  async has(key: string): Promise<boolean> {
    return this.#level.has(this.#prefix + key)
  }

  /** `ttl` is in milliseconds. By default or with 0, it never ends. A negative one ends at once. */
  async set(key: string, value: string, ttl?: number): Promise<void> {
    await this.#level.put(this.#prefix + key, value, ttlOf(typeof ttl === 'number' && ttl < 0 ? 1 : ttl))
  }

  /** Resolves to true if the key existed. */
  async delete(key: string): Promise<boolean> {
    return this.deleteMany([key])
  }

  /** Resolves to true if any of the keys existed. */
  async deleteMany(keys: string[]): Promise<boolean> {
    const stored = keys.map((key) => this.#prefix + key)
    return this.#level.transaction(async (tx) => {
      const exists = await tx.hasMany(stored)
      await tx.batch(stored.filter((_, i) => exists[i]).map((key) => ({ type: 'del', key })))
      return exists.includes(true)
    })
  }

  async clear(): Promise<void> {
    await this.#level.clear({ prefix: this.#prefix })
  }

  /** Yields `[key, value]` in the order of the keys. */
  async *iterator(): AsyncGenerator<any[], void> {
    const prefix = this.#prefix
    for await (const [key, value] of this.#level.iterator({ prefix })) yield [key.slice(prefix.length), value]
  }
}
