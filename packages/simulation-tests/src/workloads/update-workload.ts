import { hasCode } from '@cordillera/base'
import { AbortError, type Cordillera, createDatabase, type DatabaseStore, type WriteDone } from '@cordillera/database'
import type { CordilleraNode } from '@cordillera/node'
import { guardedBy } from '@cordillera/ranges'
import { transactionHost } from './requests.js'
import { LOST, Workload } from './workload.js'

const THINK_MS_MAX = 600
/** No longer than an election, so that faults cause unknown outcomes. */
const TIMEOUT_MS = 1_000
/** The calls of a burst, and their aborts, are spread over about one read and one write. */
const SPREAD_MS = 20
const KEY = 'list'

/**
 * Calls the real `db.update` on several gateways at once, and aborts some of the calls. Each call
 * appends its own id to one list, so the final list shows whether an update was lost or doubled.
 */
export class UpdateWorkload extends Workload {
  readonly #databases = new WeakMap<CordilleraNode, Cordillera<string, number[]>>()
  /** The position that each acknowledged call saw its id take. */
  readonly #acknowledged = new Map<number, number>()
  /** The calls whose error promised that they had written nothing. */
  readonly #refused = new Set<number>()
  #ids = 0

  start(): void {
    void this.repeat(async () => {
      await Promise.all([this.#burst(), this.#burst(), this.#burst()])
      await this.sleep(1 + this.randomMs(THINK_MS_MAX))
    })
  }

  /** Call once the cluster is healed and the clients are idle. */
  async check(): Promise<void> {
    const read = () => this.attempt(async (node) => (await this.#databaseOn(node).get(KEY)) ?? [])
    let list = await read()
    while (list instanceof Error) list = await this.sleep(SPREAD_MS).then(read)
    if (new Set(list).size < list.length) this.violations.push(`an update took effect twice: ${list}`)
    for (const [id, position] of this.#acknowledged) {
      if (list[position] !== id) this.violations.push(`update ${id} was lost from position ${position}`)
    }
    for (const id of list) if (this.#refused.has(id)) this.violations.push(`update ${id} failed, but took effect`)
  }

  async #burst(): Promise<void> {
    const machine = this.pickGateway()
    const update = async (): Promise<void> => {
      await this.sleep(this.randomMs(SPREAD_MS))
      if (machine?.node === undefined) return
      const id = ++this.#ids
      const list = await this.attempt((node) => this.#append(node, id), machine)
      if (Array.isArray(list)) this.#acknowledged.set(id, list.length - 1)
      else if (list !== LOST && !hasCode(list, 'OUTCOME_UNKNOWN')) this.#refused.add(id)
    }
    await Promise.all(Array.from({ length: 1 + this.random.below(3) }, update))
  }

  #append(node: CordilleraNode, id: number): Promise<number[] | AbortError> {
    const controller = this.random.below(4) === 0 ? new AbortController() : undefined
    if (controller !== undefined) this.cluster.clock.after(this.randomMs(SPREAD_MS), () => controller.abort())
    return this.#databaseOn(node)
      .update(KEY, (list = []) => [...list, id], { signal: controller?.signal })
      .catch((error) => (error instanceof AbortError ? error : Promise.reject(error)))
  }

  #databaseOn(node: CordilleraNode): Cordillera<string, number[]> {
    const openStore = async () => this.#storeOn(node) as DatabaseStore
    const deps = { keyspace: 'updated', openStore, clock: this.cluster.clock }
    const db = this.#databases.get(node) ?? createDatabase<string, number[]>(deps, { valueEncoding: 'json' })
    this.#databases.set(node, db)
    return db
  }

  /** The part of a store that `get` and `update` use. */
  #storeOn(node: CordilleraNode): Partial<DatabaseStore> {
    const { router } = node
    const { clock } = this.cluster
    const deadlineMs = (): number => clock.now() + TIMEOUT_MS
    return {
      clock,
      source: node,
      get: (key, _at, done, { cancellation } = {}) =>
        router.get(key, deadlineMs(), cancellation?.raceCallback(done) ?? done, cancellation),
      put: (key, value, done, options = {}, { cancellation } = {}) => {
        const answer: WriteDone = cancellation?.raceCallback(done) ?? done
        router.put(key, value, deadlineMs(), answer, { guard: guardedBy(options).guard, cancellation })
      },
      get transactions(): DatabaseStore['transactions'] {
        const host = transactionHost(node, clock, deadlineMs())
        return {
          pause: () => undefined,
          ...host,
          get: async (key, at, call) => host.get(key, at, call),
          commit: (change, call) => router.transactions.commit(change, deadlineMs(), call?.cancellation),
        }
      },
    }
  }
}
