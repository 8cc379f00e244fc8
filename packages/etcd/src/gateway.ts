import type { Clock, Logger } from '@cordillera/base'
import type { Call, Caller, EtcdBudget } from './call.js'
import { History } from './history.js'
import { Kv } from './kv/kv.js'
import { Leases } from './lease/leases.js'
import { Reaper } from './lease/reaper.js'
import { type EtcdNode, Store } from './store.js'
import type { WatchSink } from './watch/outbox.js'
import { WatchStream } from './watch/watch-stream.js'
import { WatchHub } from './watch/watcher.js'

export interface EtcdGatewayOptions {
  readonly node: EtcdNode
  readonly clock: Clock
  readonly logger: Logger
  readonly budget: EtcdBudget
}

/** The etcd API of one node. Pass every failure of a call through `toEtcdError`. */
export class EtcdGateway {
  readonly kv: Kv
  readonly leases: Leases
  readonly #store: Store
  readonly #history: History
  readonly #reaper: Reaper
  readonly #watches: WatchHub

  constructor({ node, clock, logger, budget }: EtcdGatewayOptions) {
    this.#store = new Store(node, clock)
    this.#reaper = new Reaper(this.#store, logger)
    this.#history = new History(this.#store, node, () => void this.#reaper.run())
    this.#watches = new WatchHub(this.#store, this.#history, budget)
    this.leases = new Leases(this.#store, this.#history)
    this.kv = new Kv(this.#store, this.#history)
  }

  /** `leasesExpired` is a total. Only the elected reaper counts `leases`. */
  get streamStats() {
    const { watches } = this.#watches
    const { leases, expired, isElected } = this.#reaper
    return { watches, leases, leasesExpired: expired, isReaper: isElected }
  }

  /** Begins a `Watch` call, which the server must close. `requiresLeader` is its `hasleader`. */
  watch(sink: WatchSink, caller: Caller, requiresLeader: boolean): WatchStream {
    return new WatchStream(this.#watches, sink, caller, requiresLeader)
  }

  /** The current revision, for the headers of other services. A watch can start from it. */
  async revision({ deadlineMs }: Call): Promise<number> {
    await this.#history.begin(deadlineMs)
    return this.#store.now(deadlineMs)
  }

  /** Stops the background work. Call it before the node closes. */
  async close(): Promise<void> {
    this.#history.close()
    await this.#reaper.close()
  }
}
