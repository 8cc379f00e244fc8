import { hasCode } from '@cordillera/base'
import type { Sublevel } from '@cordillera/database'
import { type SessionData, Store } from 'express-session'
import { type AdapterOptions, type AnyLevel, adapterLevel } from './adapters/adapter-level.js'

export interface SessionStoreOptions extends AdapterOptions {
  /** Milliseconds that an unused session lives if its cookie has no expiry. Defaults to a day. */
  readonly ttl?: number | undefined
}

type Callback<T = void> = (error: unknown, result?: T) => void

/** A store for `express-session`, in the sublevel `sessions`. A session ends with its cookie. */
export class SessionStore extends Store {
  readonly #level: Sublevel
  readonly #ttl: number

  constructor(db: AnyLevel, options: SessionStoreOptions = {}) {
    super()
    this.#level = adapterLevel(db, 'sessions', options, ['ttl'])
    this.#ttl = options.ttl ?? 86_400_000
  }

  /** Passes null for a session that is absent or has expired. */
  get(id: string, done: Callback<SessionData | null>): void {
    call(done, async () => JSON.parse((await this.#level.get(id)) ?? 'null'))
  }

  set(id: string, session: SessionData, done?: Callback): void {
    call(done, () => this.#level.put(id, JSON.stringify(session), { ttl: this.#ttlOf(session) }))
  }

  /** Never writes the caller's copy, which could undo a change or a logout in another process. */
  override touch(id: string, session: SessionData, done?: (error?: unknown) => void): void {
    call(done, async () => {
      const ttl = this.#ttlOf(session)
      try {
        await this.#level.touch(id, ttl)
      } catch (error) {
        if (hasCode(error, 'KEY_NOT_FOUND')) return
        if (!hasCode(error, 'VALUE_TOO_LARGE')) throw error
        await this.#level.transaction(async (tx) => {
          const stored = await tx.get(id)
          if (stored !== undefined) await tx.put(id, stored, { ttl })
        })
      }
    })
  }

  destroy(id: string, done?: Callback): void {
    call(done, () => this.#level.del(id))
  }

  override all(done: Callback<Record<string, SessionData>>): void {
    call(done, async () =>
      Object.fromEntries(await this.#level.iterator<string, SessionData>({ valueEncoding: 'json' }).all()),
    )
  }

  /** Reads all keys to count them. */
  override length(done: Callback<number>): void {
    call(done, async () => (await this.#level.keys().all()).length)
  }

  override clear(done?: Callback): void {
    call(done, () => this.#level.clear())
  }

  #ttlOf({ cookie }: SessionData): number {
    return cookie?.expires ? Math.max(1, new Date(cookie.expires).getTime() - Date.now()) : this.#ttl
  }
}

/** Without a callback, a failure is dropped, as in the other stores. */
function call<T>(done: Callback<T> | undefined, work: () => Promise<T>): void {
  new Promise<T>((resolve) => resolve(work())).then(
    (result) => done?.(null, result),
    (error) => done?.(error),
  )
}
