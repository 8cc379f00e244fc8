import type { ClusterInfo, NodeInfo } from '@cordillera/api'
import type { ApiClient } from './api-client.js'

/** A silent node must not hold up the search for another one as long as it would a command. */
const SILENCE_MS = 5_000

/** Finds other nodes for a command that outlives its endpoint. It needs the role `viewer`. */
export class EndpointFailover {
  /** The node to ask now. */
  client: ApiClient
  readonly #endpoint: ApiClient
  readonly #closing = new AbortController()
  #known: { readonly clusterId: string; readonly addresses: readonly string[] } | undefined
  #attempts = 0

  constructor(endpoint: ApiClient) {
    this.#endpoint = endpoint
    this.client = endpoint
  }

  /** Asks the current node for the others. Never rejects. */
  async learn(): Promise<void> {
    const [cluster, list] = await Promise.all([
      this.#tryGet<ClusterInfo>(this.client, '/v1/admin/cluster'),
      this.#tryGet<{ nodes: NodeInfo[] }>(this.client, '/v1/admin/nodes'),
    ])
    if (cluster === undefined || list?.nodes === undefined) return
    const usable = list.nodes.filter(({ httpAddress, state }) => httpAddress !== '' && state !== 'decommissioned')
    this.#known = { clusterId: cluster.clusterId, addresses: usable.map(({ httpAddress }) => httpAddress) }
  }

  /** Chooses the next node that answers. After the last one, it returns to the endpoint. */
  async moveOn(): Promise<void> {
    this.client = this.#endpoint
    if (this.#known === undefined) return
    const { clusterId, addresses } = this.#known
    for (;;) {
      const address = addresses[this.#attempts++ % (addresses.length + 1)]
      if (address === undefined) return
      const other = this.#endpoint.at(address)
      // Seen through a tunnel, a node's address may lead to a different cluster.
      if ((await this.#tryGet<ClusterInfo>(other, '/v1/admin/cluster'))?.clusterId !== clusterId) continue
      this.client = other
      return
    }
  }

  close(): void {
    this.#closing.abort()
  }

  #tryGet<T>(client: ApiClient, target: string): Promise<T | undefined> {
    return client.json<T>(target, { signal: this.#closing.signal, silenceMs: SILENCE_MS }).catch(() => undefined)
  }
}
