import type { Clock, Logger } from '@cordillera/base'
import type { Call } from './call.js'
import { History } from './history.js'
import { Kv } from './kv/kv.js'
import { type EtcdNode, Store } from './store.js'

export interface EtcdGatewayOptions {
  readonly node: EtcdNode
  readonly clock: Clock
  readonly logger: Logger
}

/** The etcd API of one node. Pass every failure of a call through `toEtcdError`. */
export class EtcdGateway {
  readonly kv: Kv
  readonly #store: Store
  readonly #history: History

  constructor({ node, clock }: EtcdGatewayOptions) {
    this.#store = new Store(node, clock)
    this.#history = new History(this.#store, node, () => {})
    this.kv = new Kv(this.#store, this.#history)
  }

  /** The current revision, for the headers of other services. A watch can start from it. */
  async revision({ deadlineMs }: Call): Promise<number> {
    await this.#history.begin(deadlineMs)
    return this.#store.now(deadlineMs)
  }

  /** Stops the background work. Call it before the node closes. */
  async close(): Promise<void> {
    this.#history.close()
  }
}
