import type { TimestampWaiter } from '@cordillera/timestamps'
import type { MultiRaftOptions } from './multi-raft-options.js'
import type { StoreMonitor } from './store/store-monitor.js'

/** Holds writes back while the memtable is full, by delaying their requests for timestamps. */
export class WriteThrottle {
  readonly #options: MultiRaftOptions
  readonly #storeMonitor: StoreMonitor
  readonly #held: TimestampWaiter[] = []

  constructor(options: MultiRaftOptions, storeMonitor: StoreMonitor) {
    this.#options = options
    this.#storeMonitor = storeMonitor
  }

  get isHoldingWrites(): boolean {
    return this.#storeMonitor.isHoldingWrites
  }

  /** Returns false if the oracle is silent. The waiter then gets no timestamps. */
  request(waiter: TimestampWaiter): boolean {
    const { timestamps } = this.#options
    if (!timestamps.isSilent) timestamps.request(waiter)
    return !timestamps.isSilent
  }

  requestForWrites(waiter: TimestampWaiter): boolean {
    if (!this.isHoldingWrites) return this.request(waiter)
    this.#held.push(waiter)
    return true
  }

  /** Lets the waiting writes continue if the memtable has room again. */
  releaseWrites(): void {
    if (this.#held.length === 0 || this.isHoldingWrites) return
    for (const waiter of this.#held.splice(0)) this.#options.timestamps.request(waiter)
  }
}
