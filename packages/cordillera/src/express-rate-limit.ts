import { badRequest } from '@cordillera/base'
import { type DatabaseEntry, finishBeforeClose, type Sublevel } from '@cordillera/database'
import type { ClientRateLimitInfo, Options, Store } from 'express-rate-limit'
import { type AdapterOptions, type AnyLevel, adapterLevel, keyTextOf } from './adapters/adapter-level.js'
import { type LimiterNumber, numberLimiter } from './adapters/limiter-numbers.js'

/** A counter's key is the client's key, this character, and the id of its limiter. */
const SEPARATOR = '\0'
const DELETES_PER_BATCH = 1_000
const NEEDS_NAME =
  'several rate limiters with this window and limit were created after the first request, and cannot be told apart; ' +
  'name each one, as in new RateLimitStore(db, { sublevel: "login-limits" })'

/**
 * A store for `express-rate-limit`, in the sublevel `rate-limits`. Each limiter has its own
 * counters, which all processes share. A client's window starts with its first request.
 *
 * A limiter is known by its window, its limit and its `sublevel`. Equal ones without that option
 * are known by the order of their creation. After their first request you can create one more, and
 * any further one fails its requests with `BAD_REQUEST`. A store that no limiter uses reads and
 * resets the counters of all limiters in its sublevel.
 */
export class RateLimitStore implements Store {
  /** The library uses this to tell limiters apart. */
  prefix: string
  readonly #db: AnyLevel
  readonly #level: () => Sublevel
  readonly #isNamed: boolean
  #windowMs = 60_000
  /** Empty until a limiter uses this store. */
  #limiterId = ''
  /** Undefined for a named limiter. */
  #numbered: LimiterNumber | undefined

  constructor(db: AnyLevel, options: AdapterOptions = {}) {
    this.#db = db
    this.#level = adapterLevel(db, 'rate-limits', options)
    this.#isNamed = options.sublevel !== undefined
    this.prefix = this.#level().prefix
  }

  init({ windowMs, limit }: Options): void {
    this.#windowMs = Math.ceil(windowMs)
    const { db, prefix } = this.#level()
    const rule = `${typeof limit === 'number' ? limit : 'any'}/${this.#windowMs}ms`
    this.#numbered = this.#isNamed ? undefined : numberLimiter(db, prefix + rule)
    this.#limiterId = `${rule}/${this.#numbered?.number ?? 0}`
    this.prefix = prefix + this.#limiterId + SEPARATOR
  }

  /**
   * Returns undefined if the client has no request in a current window. Without a limiter, returns
   * the client's highest count.
   */
  async get(key: string): Promise<ClientRateLimitInfo | undefined> {
    const counter = this.#counterOf(key)
    if (this.#limiterId !== '') return this.#read(counter)
    const entries = await this.#level().entries({ prefix: counter }).all()
    return entries.map(infoOf).sort((a, b) => b.totalHits - a.totalHits)[0]
  }

  increment(key: string): Promise<ClientRateLimitInfo> {
    // `init` cannot refuse the limiter, because the library only logs its errors.
    if (this.#numbered?.isAmbiguous) return Promise.reject(badRequest(NEEDS_NAME))
    this.#numbered?.onHit()
    return finishBeforeClose(this.#db, async () => {
      const counter = this.#counterOf(key)
      const totalHits = await this.#level().add(counter, 1, { ttl: this.#windowMs })
      // A count of 1 does not prove a new window, because earlier hits may have been taken back.
      const known = await this.#read(counter)
      return { totalHits: Math.max(1, totalHits), resetTime: known?.resetTime ?? new Date() }
    })
  }

  /** If the window has ended meanwhile, there is nothing to take back. */
  decrement(key: string): Promise<void> {
    return finishBeforeClose(this.#db, async () => {
      const counter = this.#counterOf(key)
      if (!(await this.#read(counter))?.totalHits) return
      // If the window ends between these calls, the new counter expires at once.
      const left = await this.#level().add(counter, -1, { ttl: 1 })
      // Another call has taken back the last hit first.
      if (left < 0) await this.#level().add(counter, 1, { ttl: 1 })
    })
  }

  resetKey(key: string): Promise<void> {
    return finishBeforeClose(this.#db, async () => {
      const counter = this.#counterOf(key)
      await (this.#limiterId === '' ? this.#level().clear({ prefix: counter }) : this.#level().del(counter))
    })
  }

  resetAll(): Promise<void> {
    return finishBeforeClose(this.#db, async () => {
      if (this.#limiterId === '') return this.#level().clear()
      const deletes: { type: 'del'; key: string }[] = []
      for await (const key of this.#level().keys()) {
        if (key.endsWith(SEPARATOR + this.#limiterId)) deletes.push({ type: 'del', key })
        if (deletes.length === DELETES_PER_BATCH) await this.#level().batch(deletes.splice(0))
      }
      await this.#level().batch(deletes)
    })
  }

  /** Without a limiter, this is also the prefix of all the client's counters. */
  #counterOf(key: string): string {
    return keyTextOf(this.#level(), key) + SEPARATOR + this.#limiterId
  }

  async #read(counter: string): Promise<ClientRateLimitInfo | undefined> {
    const entry = await this.#level().getEntry(counter)
    return entry && infoOf(entry)
  }
}

function infoOf({ value, expiresAt }: DatabaseEntry<string>): ClientRateLimitInfo {
  return { totalHits: Math.max(0, Number(value)), resetTime: new Date(expiresAt!) }
}
