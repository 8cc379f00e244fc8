import { finishBeforeClose, type Sublevel } from '@cordillera/database'
import type { ClientRateLimitInfo, Options, Store } from 'express-rate-limit'
import { type AdapterOptions, type AnyLevel, adapterLevel } from './adapters/adapter-level.js'

/**
 * A store for `express-rate-limit`, in the sublevel `rate-limits`. Give each limiter its own
 * `sublevel`. A client's window starts with its first request, and all processes count together.
 */
export class RateLimitStore implements Store {
  /** The library uses this to tell limiters apart. */
  readonly prefix: string
  readonly #db: AnyLevel
  readonly #level: () => Sublevel
  #windowMs = 60_000

  constructor(db: AnyLevel, options: AdapterOptions = {}) {
    this.#db = db
    this.#level = adapterLevel(db, 'rate-limits', options)
    this.prefix = this.#level().prefix
  }

  init({ windowMs }: Options): void {
    this.#windowMs = Math.ceil(windowMs)
  }

  /** Returns undefined if the client has no request in a current window. */
  async get(key: string): Promise<ClientRateLimitInfo | undefined> {
    const entry = await this.#level().getEntry(key)
    return entry && { totalHits: Math.max(0, Number(entry.value)), resetTime: new Date(entry.expiresAt!) }
  }

  increment(key: string): Promise<ClientRateLimitInfo> {
    return finishBeforeClose(this.#db, async () => {
      const totalHits = await this.#level().add(key, 1, { ttl: this.#windowMs })
      // A count of 1 does not prove a new window, because earlier hits may have been taken back.
      const known = await this.get(key)
      return { totalHits: Math.max(1, totalHits), resetTime: known?.resetTime ?? new Date() }
    })
  }

  /** If the window has ended meanwhile, there is nothing to take back. */
  decrement(key: string): Promise<void> {
    return finishBeforeClose(this.#db, async () => {
      if (!(await this.get(key))?.totalHits) return
      // If the window ends between these calls, the new counter expires at once.
      const left = await this.#level().add(key, -1, { ttl: 1 })
      // Another call has taken back the last hit first.
      if (left < 0) await this.#level().add(key, 1, { ttl: 1 })
    })
  }

  resetKey(key: string): Promise<void> {
    return finishBeforeClose(this.#db, () => this.#level().del(key))
  }

  resetAll(): Promise<void> {
    return finishBeforeClose(this.#db, () => this.#level().clear())
  }
}
