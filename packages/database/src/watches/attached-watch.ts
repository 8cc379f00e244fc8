import { CordilleraError, Deferred, type Version } from '@cordillera/base'
import type { WatchItem } from '@cordillera/router'
import { AbortError } from '../level-error.js'
import type { StoreWatch } from '../store/database-store.js'
import { type Lifecycle, onAbort } from '../waiting.js'

/** A store's watch that waits for its database to open, and ends with the database or a signal. */
export class AttachedWatch {
  readonly started: Promise<Version>
  isClosed = false
  /** Its rejection may go unhandled, because `next` reports the same error. */
  readonly #start = new Deferred<Version>()
  readonly #db: Lifecycle
  readonly #signal: AbortSignal | undefined
  readonly #opening: Promise<StoreWatch>
  readonly #stopListening: (() => void) | undefined
  #watch: StoreWatch | undefined
  #isAborted = false
  #stopWaiting = (): void => {}

  constructor(db: Lifecycle, open: () => StoreWatch, signal: AbortSignal | undefined) {
    this.#db = db
    this.#signal = signal
    const begin = (): StoreWatch => {
      this.#watch = open()
      if (this.isClosed) this.#watch.close()
      else db.attachResource(this)
      return this.#watch
    }
    this.#opening = db.status === 'opening' ? db.deferAsync(async () => begin()) : Promise.resolve(begin())
    this.started = this.#start.promise
    this.#opening.then((watch) => watch.started).then(this.#start.resolve, this.#start.reject)
    if (signal?.aborted) this.#onAbort()
    else if (signal) this.#stopListening = onAbort(signal, this.#onAbort)
  }

  /** Returns undefined once the watch is closed. */
  async next(): Promise<readonly WatchItem[] | undefined> {
    if (this.#watch === undefined && !this.isClosed) {
      await new Promise<void>((resolve, reject) => {
        this.#stopWaiting = resolve
        this.#opening.then(() => resolve(), reject)
      })
    }
    const items = this.isClosed ? undefined : await this.#watch!.next()
    if (this.#isAborted) throw new AbortError(this.#signal?.reason)
    return this.isClosed ? undefined : items
  }

  async sync(): Promise<Version> {
    return (await this.#opening).sync()
  }

  async close(): Promise<void> {
    this.isClosed = true
    this.#stopListening?.()
    this.#db.detachResource(this)
    if (this.#watch === undefined) this.#start.reject(new CordilleraError('CLOSED', { detail: 'the watch is closed' }))
    else this.#watch.close()
    this.#stopWaiting()
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  readonly #onAbort = (): void => {
    this.#isAborted = true
    this.#start.reject(new AbortError(this.#signal?.reason))
    void this.close()
  }
}
