import { ignoreMismatch, refuseSeconds } from '@cordillera/base'
import { finishBeforeClose, type Sublevel, type TimeToLive } from '@cordillera/database'
import { type SessionData, Store } from 'express-session'
import { type AdapterOptions, type AnyLevel, adapterLevel, EXPIRED, ttlOf } from './adapters/adapter-level.js'
import { PerKeyWriteQueue } from './adapters/per-key-write-queue.js'

export interface SessionStoreOptions extends AdapterOptions {
  /** Milliseconds that an unused session lives if its cookie has no expiry. Defaults to a day. */
  readonly ttl?: number | undefined
}

type Callback<T = void> = (error: unknown, result?: T) => void

/** A store for `express-session`, in the sublevel `sessions`. A session ends with its cookie. */
export class SessionStore extends Store {
  readonly #db: AnyLevel
  readonly #level: () => Sublevel
  readonly #byDefault: TimeToLive
  /** Keeps a `set` that the application did not wait for from undoing a later logout. */
  readonly #writeQueue: PerKeyWriteQueue

  constructor(db: AnyLevel, options: SessionStoreOptions = {}) {
    super()
    this.#db = db
    this.#writeQueue = new PerKeyWriteQueue(db)
    this.#level = adapterLevel(db, 'sessions', options, ['ttl'])
    this.#byDefault = ttlOf(options.ttl ?? 86_400_000)
  }

  /** Passes null for a session that is absent or has expired. */
  get(id: string, done: Callback<SessionData | null>): void {
    call(done, async () => JSON.parse((await this.#writeQueue.read(id, () => this.#level().get(id))) ?? 'null'))
  }

  set(id: string, session: SessionData, done?: Callback): void {
    call(done, () => {
      const [value, expiry] = [JSON.stringify(session), this.#expiryOf(session)]
      return this.#writeQueue.write(id, () => this.#level().put(id, value, expiry))
    })
  }

  /**
   * Stores only the cookie. The rest of the caller's copy could undo a change or a logout in another
   * process.
   */
  override touch(id: string, session: SessionData, done?: (error?: unknown) => void): void {
    const replaceCookie = async (): Promise<void> => {
      const stored = await this.#level().getEntry(id)
      if (stored === undefined) return
      const touched: SessionData = { ...JSON.parse(stored.value), cookie: session.cookie }
      // If a concurrent call has replaced the cookie or ended the session, it counts as the later one.
      const options = { ifVersion: stored.version, ...this.#expiryOf(touched) }
      await this.#level().put(id, JSON.stringify(touched), options).catch(ignoreMismatch)
    }
    call(done, () => finishBeforeClose(this.#db, replaceCookie))
  }

  destroy(id: string, done?: Callback): void {
    call(done, () => this.#writeQueue.write(id, () => this.#level().del(id)))
  }

  override all(done: Callback<Record<string, SessionData>>): void {
    call(done, async () =>
      Object.fromEntries(await this.#level().iterator<string, SessionData>({ valueEncoding: 'json' }).all()),
    )
  }

  override length(done: Callback<number>): void {
    call(done, () => this.#level().count())
  }

  override clear(done?: Callback): void {
    call(done, () => this.#writeQueue.clear(() => this.#level().clear()))
  }

  #expiryOf({ cookie }: SessionData): TimeToLive {
    if (!cookie?.expires) return this.#byDefault
    const expiresMs = new Date(cookie.expires).getTime()
    const leftMs = expiresMs - Date.now()
    // A test's fake clock may begin in 1970, so only a time in the past can be one in seconds.
    if (leftMs <= 0) refuseSeconds('cookie.expires', expiresMs)
    return leftMs <= 0 ? EXPIRED : ttlOf(leftMs)
  }
}

/** Without a callback, a failure is dropped, as in the other stores. */
function call<T>(done: Callback<T> | undefined, work: () => Promise<T>): void {
  new Promise<T>((resolve) => resolve(work())).then(
    (result) => done?.(null, result),
    (error) => done?.(error),
  )
}
