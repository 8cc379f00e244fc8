import type { Clock, Logger } from '@cordillera/base'
import type { Call, Caller, EtcdBudget } from './call.js'
import { EtcdBackend, type EtcdNode } from './etcd-backend.js'
import { KvService } from './kv/kv-service.js'
import { LeaseReaper } from './lease/lease-reaper.js'
import { LeaseService } from './lease/lease-service.js'
import { RevisionRetention } from './revision-retention.js'
import type { WatchSink } from './watch/watch-response-sender.js'
import { WatchStream } from './watch/watch-stream.js'
import { SharedWatchState } from './watch/watcher.js'

export interface EtcdGatewayOptions {
  readonly node: EtcdNode
  readonly clock: Clock
  readonly logger: Logger
  readonly budget: EtcdBudget
}

/** The etcd API of one node. Pass every failure of a call through `toEtcdError`. */
export class EtcdGateway {
  readonly kv: KvService
  readonly leases: LeaseService
  readonly #backend: EtcdBackend
  readonly #retention: RevisionRetention
  readonly #reaper: LeaseReaper
  readonly #watches: SharedWatchState

  constructor({ node, clock, logger, budget }: EtcdGatewayOptions) {
    this.#backend = new EtcdBackend(node, clock)
    this.#reaper = new LeaseReaper(this.#backend, logger)
    this.#retention = new RevisionRetention(this.#backend, node, () => void this.#reaper.run())
    this.#watches = new SharedWatchState(this.#backend, this.#retention, budget)
    this.leases = new LeaseService(this.#backend, this.#retention)
    this.kv = new KvService(this.#backend, this.#retention)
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
    await this.#retention.begin(deadlineMs)
    return this.#backend.now(deadlineMs)
  }

  /** Stops the background work. Call it before the node closes. */
  async close(): Promise<void> {
    this.#retention.close()
    await this.#reaper.close()
  }
}
