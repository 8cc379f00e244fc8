import { Buffer } from 'node:buffer'
import { CordilleraError, type Key, silentLogger } from '@cordillera/base'
import { ClusterClient } from '@cordillera/node'
import { keyAtFraction } from '@cordillera/ranges'
import type { SimulatedCluster } from '../environment/simulated-cluster.js'
import { ProcessClock } from '../environment/virtual-clock.js'
import { VirtualTransport } from '../environment/virtual-transport.js'
import { FULL_SCAN, get, PREFIX, put } from './requests.js'

/** A client's first request repairs its cache, so each kind of request has a client of its own. */
export const FIRST_REQUESTS = ['get', 'put', 'batch', 'scan', 'reverse-scan'] as const
type Request = (typeof FIRST_REQUESTS)[number]

const KEYS = Array.from({ length: 8 }, (_, i) => `${PREFIX}${keyAtFraction((i + 0.5) / 8)}sleeper`)
const CONNECT_MS = 10_000

/**
 * `connect()` clients that fill their routing caches, and then sleep through all splits, merges and
 * moves. After healing, each must read, write and scan all of their keys, in both directions.
 */
export class SleepingClients {
  readonly violations: string[] = []
  readonly #cluster: SimulatedCluster
  readonly #clients: { readonly first: Request; readonly client: ClusterClient }[] = []
  readonly #values = new Map<Key, string>()

  constructor(cluster: SimulatedCluster) {
    this.#cluster = cluster
  }

  /** Call while the cluster is healthy. */
  async connect(firstRequests: readonly Request[]): Promise<void> {
    const cluster = this.#cluster
    const addresses = cluster.machines.map(({ address }) => address)
    for (const first of firstRequests) {
      const clock = new ProcessClock(cluster.clock)
      const transport = new VirtualTransport({ host: cluster.network.host(`sleeper-${first}:1`), clock })
      const ports = { clock, transport, random: cluster.fork(), logger: silentLogger }
      const client = await ClusterClient.connect(addresses, CONNECT_MS, ports)
      this.#clients.push({ first, client })
      await this.#run('get', client, cluster.clock.now() + CONNECT_MS)
    }
  }

  /** Wakes the clients one by one. No request is repeated, and each has `timeoutMs`. */
  async check(timeoutMs: number): Promise<void> {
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
      const seen = await Promise.all(KEYS.map((key) => get(client, key, deadlineMs)))
      for (const [i, key] of KEYS.entries()) this.#expect(request, key, seen[i]!.value ?? undefined)
    } else if (request === 'scan' || request === 'reverse-scan') {
      const { entries } = await client.router.scan({ ...FULL_SCAN, reverse: request !== 'scan' }, deadlineMs)
      const seen = new Map(entries.map((entry) => [entry.key, Buffer.from(entry.value).toString()]))
      for (const key of KEYS) this.#expect(request, key, seen.get(key))
    } else {
      const mutations = KEYS.map((key) => ({ kind: 'put', key, value: Buffer.from(value) }) as const)
      if (request === 'batch') await client.router.transactions.write(mutations, deadlineMs)
      else await Promise.all(KEYS.map((key) => put(client, key, value, deadlineMs, {})))
      for (const key of KEYS) this.#values.set(key, value)
    }
  }

  #expect(request: Request, key: Key, seen: string | undefined): void {
    const expected = this.#values.get(key)
    if (seen !== expected) this.violations.push(`the ${request} of a client that slept saw ${seen}, not ${expected}`)
  }
}
