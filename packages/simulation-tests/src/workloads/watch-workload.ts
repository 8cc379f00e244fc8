import type { Key, Version } from '@cordillera/base'
import type { CordilleraNode } from '@cordillera/node'
import { keyAtFraction, type ScanResult, TIMESTAMPS_PER_MS } from '@cordillera/ranges'
import { checkWatches, type WatchGroundTruth } from '../checkers/watch-checker.js'
import type { SimulatedCluster } from '../simulated-cluster.js'
import { FULL_SCAN, PREFIX, put } from './requests.js'
import { ttlMsIn } from './strict-serializability-workload.js'
import { POLL_MS, type Watcher, WatchingWorkload } from './watching-workload.js'

/** Short, so that entries expire many times in a run. */
const TTL_MS = 700
const EXPIRING_KEYS = [0.1, 0.6].map((fraction) => `${PREFIX}${keyAtFraction(fraction)}expiring`)
const TOUCH = { step: 'touch', ttlMs: TTL_MS } as const

/**
 * Watches the writes of all other clients, and adds some that expire. The first watcher follows the
 * whole keyspace, and moves to another node when its own one stops. The others watch a part of it
 * for a moment, and read the rest from the history at the end.
 */
export class WatchWorkload extends WatchingWorkload {
  readonly #watchers: readonly Watcher[]
  readonly #scans: ScanResult[] = []
  #firstWatcher: Promise<void> | undefined

  constructor(cluster: SimulatedCluster, { clients }: { readonly clients: number }) {
    super(cluster)
    this.#watchers = Array.from({ length: clients }, (_, i) => {
      const from = this.random.below(7) / 10
      const span = i === 0 ? { start: '', end: '\xff' } : { start: keyAtFraction(from), end: keyAtFraction(from + 0.3) }
      return { prefix: PREFIX, log: undefined, ...span }
    })
  }

  get counts(): Record<keyof WatchingWorkload['watched'] | 'scans', number> {
    return { ...this.watched, scans: this.#scans.length }
  }

  start(): void {
    const [first, ...others] = this.#watchers
    this.#firstWatcher = this.watch(first!, () => this.isStopped)
    for (const watcher of others) {
      this.busy++
      void this.sleep(this.random.below(3_000))
        .then(() => this.watch(watcher, () => this.isStopped || watcher.log !== undefined))
        .then(() => this.busy--)
    }
    void this.#scanAndWrite()
  }

  /** Call once the cluster is healed and the clients are idle. Every watch must catch up. */
  async check(acknowledged: WatchGroundTruth['acknowledged']): Promise<void> {
    await this.#firstWatcher
    let last: Version | undefined
    while (last === undefined) last = await this.#tryScan()
    await Promise.all(this.#watchers.map((one) => this.watch(one, () => (one.log?.through ?? 0) >= last)))
    const ttlOf = (key: Key, value: Uint8Array) =>
      (EXPIRING_KEYS.includes(key) ? TTL_MS : ttlMsIn(value)) * TIMESTAMPS_PER_MS
    const fault = checkWatches(this.logs, { scans: this.#scans, acknowledged, ttlOf })
    if (fault !== undefined) this.violations.push(fault)
  }

  async #scanAndWrite(): Promise<void> {
    for (let round = 0; !this.isStopped; round++) {
      const key = EXPIRING_KEYS[this.random.below(EXPIRING_KEYS.length)]!
      await this.#attempt((node, deadlineMs) => put(node, key, `${round}`, deadlineMs, { ttlMs: TTL_MS }))
      // A touch raises the version and the expiry without an event.
      if (round % 4 === 3)
        await this.#attempt(
          ({ router }, deadlineMs) => new Promise((done) => router.modify(key, TOUCH, deadlineMs, done)),
        )
      await this.#tryScan()
      await this.sleep(this.random.below(1_000))
    }
  }

  async #tryScan(): Promise<Version | undefined> {
    const scan = await this.#attempt(({ router }, deadlineMs) => router.scan(FULL_SCAN, deadlineMs))
    if (scan === undefined) await this.sleep(POLL_MS)
    else this.#scans.push(scan)
    return scan?.at
  }

  async #attempt<T>(act: (node: CordilleraNode, deadlineMs: number) => Promise<T>): Promise<T | undefined> {
    const result = await this.attempt((node) => act(node, this.cluster.clock.now() + 1_000))
    return result instanceof Error ? undefined : result
  }
}
