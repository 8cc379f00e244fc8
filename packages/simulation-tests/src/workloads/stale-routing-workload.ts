import { Buffer } from 'node:buffer'
import { CordilleraError, type Key } from '@cordillera/base'
import type { ClusterClient } from '@cordillera/node'
import { keyAtFraction } from '@cordillera/ranges'
import type { SimulatedCluster } from '../simulated-cluster.js'
import { connect, FULL_SCAN, get, PREFIX, put } from './requests.js'

/** A client's first request repairs its cache, so each kind of request has a client of its own. */
export const FIRST_REQUESTS = ['get', 'put', 'batch', 'scan', 'reverse-scan'] as const
type Request = (typeof FIRST_REQUESTS)[number]

/** These spread over the key space, even where the other clients have written nothing. */
const OWN_KEYS = Array.from({ length: 8 }, (_, i) => `${PREFIX}${keyAtFraction((i + 0.5) / 8)}sleeper`)
/** Generous, because the cluster is healthy and this get only prepares the test. */
const FIRST_GET_MS = 10_000

/**
 * `connect()` clients that fill their routing caches, and then sleep through all splits, merges and
 * moves. After healing, each must read, write and scan every key, in both directions.
 */
export class StaleRoutingWorkload {
  readonly violations: string[] = []
  readonly #cluster: SimulatedCluster
  readonly #clients: { readonly first: Request; readonly client: ClusterClient }[] = []
  readonly #values = new Map<Key, string>()
  #keys = OWN_KEYS

  constructor(cluster: SimulatedCluster) {
    this.#cluster = cluster
  }

  /** Call while the cluster is healthy. */
  async connect(firstRequests: readonly Request[]): Promise<void> {
    for (const first of firstRequests) {
      const client = await connect(this.#cluster, `sleeper-${first}:1`)
      this.#clients.push({ first, client })
      await this.#run('get', client, this.#cluster.clock.now() + FIRST_GET_MS)
    }
  }

  /**
   * Wakes the clients one by one. No request is repeated, and each has `timeoutMs`. They overwrite
   * the keys of all other clients, so check those first.
   */
  async check(timeoutMs: number): Promise<void> {
    const newcomer = await connect(this.#cluster, 'sleeper-newcomer:1')
    const { entries } = await newcomer.router.scan(FULL_SCAN, this.#cluster.clock.now() + timeoutMs)
    await newcomer.close()
    for (const { key, value, expiresAt } of entries)
      if (expiresAt === undefined) this.#values.set(key, Buffer.from(value).toString())
    this.#keys = [...new Set([...OWN_KEYS, ...this.#values.keys()])]
    for (const { first, client } of this.#clients) {
      for (const request of [first, ...FIRST_REQUESTS.filter((one) => one !== first)]) {
        try {
          await this.#run(request, client, this.#cluster.clock.now() + timeoutMs)
        } catch (error) {
          if (!(error instanceof CordilleraError)) throw error
          this.violations.push(`liveness: the ${request} of a client that slept failed: ${error.message}`)
          return
        }
      }
      await client.close()
    }
  }

  async #run(request: Request, client: ClusterClient, deadlineMs: number): Promise<void> {
    const value = `${request} at ${this.#cluster.clock.now()}`
    if (request === 'get') {
      const seen = await Promise.all(this.#keys.map((key) => get(client, key, deadlineMs)))
      for (const [i, key] of this.#keys.entries()) this.#expect(request, key, seen[i]!.value ?? undefined)
    } else if (request === 'scan' || request === 'reverse-scan') {
      const { entries } = await client.router.scan({ ...FULL_SCAN, reverse: request !== 'scan' }, deadlineMs)
      const seen = new Map(entries.map((entry) => [entry.key, Buffer.from(entry.value).toString()]))
      for (const key of this.#keys) this.#expect(request, key, seen.get(key))
    } else {
      const mutations = this.#keys.map((key) => ({ kind: 'put', key, value: Buffer.from(value) }) as const)
      if (request === 'batch') await client.router.transactions.write(mutations, deadlineMs)
      else await Promise.all(this.#keys.map((key) => put(client, key, value, deadlineMs, {})))
      for (const key of this.#keys) this.#values.set(key, value)
    }
  }

  #expect(request: Request, key: Key, seen: string | undefined): void {
    const expected = this.#values.get(key)
    if (seen !== expected) this.violations.push(`the ${request} of a client that slept saw ${seen}, not ${expected}`)
  }
}
