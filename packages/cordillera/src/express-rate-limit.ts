import type { Sublevel } from '@cordillera/database'
import type { ClientRateLimitInfo, Options, Store } from 'express-rate-limit'
import { type AdapterOptions, type AnyLevel, adapterLevel } from './adapters/adapter-level.js'

/**
 * A store for `express-rate-limit`, in the sublevel `rate-limits`. Give each limiter its own
 * `sublevel`. A client's window starts with its first request, and all processes count together.
 */
export class RateLimitStore implements Store {
  /** The library uses this to tell limiters apart. */
  readonly prefix: string
  readonly #level: Sublevel
  #windowMs = 60_000

  constructor(db: AnyLevel, options: AdapterOptions = {}) {
    this.#level = adapterLevel(db, 'rate-limits', options)
    this.prefix = this.#level.prefix
  }

  init({ windowMs }: Options): void {
    this.#windowMs = Math.ceil(windowMs)
  }

  /** Returns undefined if the client has no request in a current window. */
  async get(key: string): Promise<ClientRateLimitInfo | undefined> {
    const entry = await this.#level.getEntry(key)
    return entry && { totalHits: Number(entry.value), resetTime: new Date(entry.expiresAt!) }
  }

  async increment(key: string): Promise<ClientRateLimitInfo> {
    const totalHits = await this.#level.add(key, 1, { ttl: this.#windowMs })
    const known = totalHits > 1 ? await this.get(key) : undefined
    return { totalHits, resetTime: known?.resetTime ?? new Date(Date.now() + this.#windowMs) }
  }

  /** If the window has ended meanwhile, there is nothing to take back. */
  async decrement(key: string): Promise<void> {
    const known = await this.get(key)
    // If it ends between these two calls, the new counter of -1 expires at once.
    if (known !== undefined && known.totalHits > 0) await this.#level.add(key, -1, { ttl: 1 })
  }

  resetKey(key: string): Promise<void> {
    return this.#level.del(key)
  }

  resetAll(): Promise<void> {
    return this.#level.clear()
  }
}
