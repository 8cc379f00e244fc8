import { CordilleraError, type Key } from '@cordillera/base'
import type { ClusterClient } from '@cordillera/node'
import { keyAtFraction } from '@cordillera/ranges'
import { oneOf } from '@cordillera/simulator'
import { connect, PREFIX } from './requests.js'
import { Workload } from './workload.js'

/** In several ranges, unless they merge. */
const COUNTERS = [0.1, 0.5, 0.9].map((fraction) => `${PREFIX}${keyAtFraction(fraction)}cut-off`)
const HOSTS = ['cut-off-1:1', 'cut-off-2:1']
/** Long enough for a call to find a relay, which is tried only after a second. */
const TIMEOUT_MS = 4_000
/** Many calls fall into each cut. Shorter pauses would make runs slower. */
const THINK_MS_MAX = 300
/** Long enough to find a relay, and to leave it again. */
const CUT_MS_MAX = 7_000

interface Counter {
  readonly sums: Set<number>
  unknown: number
}

/**
 * `connect()` clients that keep losing their links to some of the machines, and add to counters.
 * An add must take effect at most once, whichever way its copies take. After healing, a client
 * that reaches only one node must be served by every range.
 */
export class PartitionedClientWorkload extends Workload {
  readonly #clients = new Map<string, ClusterClient>()
  readonly #counters = new Map<Key, Counter>(COUNTERS.map((key) => [key, { sums: new Set(), unknown: 0 }]))

  /** Call while the cluster is healthy. */
  async connect(): Promise<void> {
    for (const host of HOSTS) this.#clients.set(host, await connect(this.cluster, host))
  }

  start(): void {
    for (const [host, client] of this.#clients) {
      void this.repeat(() => this.#addDuringGet(client))
      void this.#keepCutting(host)
    }
  }

  /** Call once the clients are idle. No request is repeated, and each has `timeoutMs`. */
  async check(timeoutMs: number): Promise<void> {
    for (const [host, client] of this.#clients) {
      // Not `isReady`, which is false on all nodes while any leadership is being transferred.
      const serving = this.cluster.machines.filter(({ node }) => node !== undefined && node.whyUnready() === undefined)
      const { address: only } = oneOf(this.random, serving)
      this.#cut(host, (address) => address !== only)
      for (const key of COUNTERS) {
        const error = await this.#add(client, key, timeoutMs)
        if (error !== undefined) this.violations.push(`liveness: a client that reaches only ${only}: ${error.message}`)
      }
      await client.close()
    }
    for (const { sums, unknown } of this.#counters.values()) {
      const last = Math.max(0, ...sums)
      if (last > sums.size + unknown) this.violations.push(`${sums.size + unknown} adds made the sum ${last}`)
    }
  }

  async #addDuringGet(client: ClusterClient): Promise<void> {
    const key = oneOf(this.random, COUNTERS)
    // In a small budget, the add waits while the get holds room for its reply.
    const get = new Promise((done) => client.router.get(key, this.cluster.clock.now() + TIMEOUT_MS, done))
    await this.sleep(0.1)
    await Promise.all([get, this.#add(client, key, TIMEOUT_MS)])
    await this.sleep(this.randomMs(THINK_MS_MAX))
  }

  async #keepCutting(host: string): Promise<void> {
    while (!this.isStopped) {
      this.#cut(host, () => this.random.below(3) === 0)
      await this.sleep(this.randomMs(CUT_MS_MAX))
    }
  }

  /** Blocks the chosen links in one direction or in both, and opens the others. */
  #cut(host: string, isCut: (address: string) => boolean): void {
    const { network, machines } = this.cluster
    for (const { address } of machines) {
      const ways = isCut(address) ? oneOf(this.random, ['out', 'in', 'both']) : 'none'
      network[ways === 'out' || ways === 'both' ? 'block' : 'unblock'](host, address)
      network[ways === 'in' || ways === 'both' ? 'block' : 'unblock'](address, host)
      if (ways !== 'none') this.cluster.note(`${host} is cut from ${address}: ${ways}`)
    }
  }

  async #add(client: ClusterClient, key: Key, timeoutMs: number): Promise<CordilleraError | undefined> {
    const counter = this.#counters.get(key)!
    const before = Math.max(0, ...counter.sums)
    const deadlineMs = this.cluster.clock.now() + timeoutMs
    const sum = await new Promise<number | CordilleraError>((resolve) => {
      client.router.modify(key, { step: 'add', by: 1 }, deadlineMs, (error, result) => resolve(error ?? result))
    })
    if (sum instanceof CordilleraError) {
      if (sum.code === 'OUTCOME_UNKNOWN') counter.unknown++
      return sum
    }
    if (sum <= before || counter.sums.has(sum)) this.violations.push(`an add after the sum ${before} got ${sum}`)
    counter.sums.add(sum)
    return undefined
  }
}
