import { withExpiryMs } from '@cordillera/ranges'
import type { HeldBy, WatchEvent } from '@cordillera/router'
import type { AttachedWatch } from './attached-watch.js'
import type { WatchCodec } from './watch-options.js'

/** The change of one key. Compare its `type` to learn whether it has a value. */
export type Change<K, V> = PutChange<K, V> | DeleteChange<K>

/** A key was written. */
interface PutChange<K, V> {
  readonly type: 'put'
  readonly key: K
  /** Undefined in a watch with `values: false`. */
  readonly value: V
  /** Only if the entry expires. Milliseconds since 1970 on the clock of the cluster. */
  readonly expiresAt?: number | undefined
}

/** A key was deleted. */
interface DeleteChange<K> {
  /** `expire` deletes an entry whose TTL has ended. A `del` may name a key that was absent. */
  readonly type: 'del' | 'expire'
  readonly key: K
  readonly value?: undefined
  readonly expiresAt?: undefined
}

/** Everything that changed at one version, or a page of the existing entries. */
export interface Changes<K, V> {
  /** Pass it as `since` to resume after this item, unless `more` is set. */
  readonly version: number
  /** One for each key. Empty in an item that only reports progress. */
  readonly events: Change<K, V>[]
  /** The existing entries begin here. Forget everything that came before. */
  readonly reset?: true
  /** Further existing entries follow, so do not resume from `version` yet. */
  readonly more?: true
  /** In an item without events: what the watch is waiting for. */
  readonly heldBy?: HeldBy
}

/** The result of `db.watch()`. Read its {@link Changes} with `for await`. */
export class DatabaseWatch<K, V> implements AsyncIterableIterator<Changes<K, V>> {
  /**
   * Resolves with the version after which the watch sees every change. Rejects if the watch fails
   * or is closed before that.
   */
  readonly started: Promise<number>
  readonly #watch: AttachedWatch
  readonly #codec: WatchCodec<K, V>
  readonly #items = this.#read()

  /** @internal */
  constructor(watch: AttachedWatch, codec: WatchCodec<K, V>) {
    this.started = watch.started
    this.#watch = watch
    this.#codec = codec
  }

  next(): Promise<IteratorResult<Changes<K, V>, undefined>> {
    return this.#items.next()
  }

  async return(): Promise<IteratorResult<Changes<K, V>, undefined>> {
    await this.close()
    return { done: true, value: undefined }
  }

  /** Ends the iteration without an error. */
  close(): Promise<void> {
    return this.#watch.close()
  }

  [Symbol.asyncIterator](): this {
    return this
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  async *#read(): AsyncGenerator<Changes<K, V>, undefined> {
    try {
      for (let items = await this.#watch.next(); items !== undefined; items = await this.#watch.next()) {
        for (const item of items) {
          if (!this.#watch.isClosed) yield { ...item, events: item.events.flatMap(this.#decode) }
        }
      }
    } finally {
      await this.close()
    }
  }

  readonly #decode = (event: WatchEvent): Change<K, V> | [] => {
    const entry = this.#codec.tryDecode(event)
    return entry === undefined ? [] : (withExpiryMs({ type: event.type, ...entry }, event.expiresAt) as Change<K, V>)
  }
}
