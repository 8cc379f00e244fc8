import {
  assert,
  CordilleraError,
  type Key,
  type MemoryReservation,
  outOfMemory,
  type Timer,
  type Version,
} from '@cordillera/base'
import type { WatchItem } from '@cordillera/router'
import { type CoordinationStore, entryBytes, type QueueWatch } from './coordination-store.js'
import { byToken, type LockEntry, tryDecodeEntry } from './lock-entry.js'

/**
 * The entries of a span, as a watch reports them. It has every entry that is alive at `version`. It
 * may also have some that ended a moment before, and it does not see renewals.
 */
export class LockQueueView {
  /** 0 while the existing entries are loading. */
  version: Version = 0
  /** In the order of their tokens. */
  entries = new Map<Key, LockEntry>()
  failure: unknown
  readonly #store: CoordinationStore
  readonly #watch: QueueWatch
  readonly #memory: MemoryReservation | undefined
  readonly #listeners = new Set<() => void>()

  constructor(store: CoordinationStore, start: Key, end: Key) {
    this.#store = store
    this.#watch = store.watch({ prefixes: [''], start, end, values: true, initial: true })
    this.#memory = store.memory?.openView()
    void this.#follow()
  }

  get first(): LockEntry | undefined {
    return this.entries.values().next().value
  }

  /** Resolves to true once `holds`, or to false after the timeout or an abort. */
  until(holds: () => boolean, timeoutMs: number, signal: AbortSignal): Promise<boolean> {
    return new Promise((resolve, reject) => {
      const end = (isMet: boolean): void => {
        timer.cancel()
        signal.removeEventListener('abort', giveUp)
        this.#listeners.delete(look)
        if (this.failure === undefined) resolve(isMet)
        else reject(this.failure)
      }
      const giveUp = (): void => end(false)
      const look = (): void => {
        if (this.failure !== undefined || signal.aborted) giveUp()
        else if (this.version > 0 && holds()) end(true)
      }
      const timer: Timer = this.#store.clock.after(Math.max(0, timeoutMs), giveUp)
      signal.addEventListener('abort', giveUp)
      this.#listeners.add(look)
      look()
    })
  }

  close(): void {
    this.#watch.close()
  }

  async #follow(): Promise<void> {
    try {
      for (let items = await this.#watch.next(); items !== undefined; items = await this.#watch.next()) {
        for (const item of items) this.#apply(item)
        for (const listener of this.#listeners) listener()
      }
      this.failure = new CordilleraError('CLOSED')
    } catch (error) {
      this.failure = error
      this.close()
    }
    this.entries.clear()
    this.#memory?.close()
    for (const listener of this.#listeners) listener()
  }

  #apply({ version, events, reset, more }: WatchItem): void {
    if (reset) {
      this.entries.clear()
      this.#memory?.release()
      this.version = 0
    }
    for (const event of events) {
      const { type, key } = event
      const entry = type === 'put' ? tryDecodeEntry(event) : undefined
      if (this.#memory?.tryHold(entryBytes(entry) - entryBytes(this.entries.get(key))) === false) throw outOfMemory()
      if (entry?.token !== this.entries.get(key)?.token) this.entries.delete(key)
      if (entry !== undefined) this.entries.set(key, entry)
    }
    if (more) return
    // The order of `entries` is that of their arrival.
    assert(version >= this.version, 'a view gets the changes in the order of their versions')
    if (this.version === 0) this.entries = new Map([...this.entries].sort(([, a], [, b]) => byToken(a, b)))
    this.version = version
  }
}
