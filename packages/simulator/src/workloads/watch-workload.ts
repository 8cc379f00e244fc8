import { hasCode, type Key, type Version } from '@cordillera/base'
import type { CordilleraNode } from '@cordillera/node'
import { keyAtFraction, type ScanResult, TIMESTAMPS_PER_MS } from '@cordillera/ranges'
import type { Watch } from '@cordillera/router'
import { checkWatches, type WatchGroundTruth, type WatchLog } from '../checkers/watch-checker.js'
import type { SimulatedCluster } from '../environment/simulated-cluster.js'
import { FULL_SCAN, PREFIX, put } from './requests.js'
import { ttlMsIn } from './strict-serializability-workload.js'
import { Workload } from './workload.js'

/** Short, so that entries expire many times in a run. */
const TTL_MS = 700
const EXPIRING_KEYS = [0.1, 0.6].map((fraction) => `${PREFIX}${keyAtFraction(fraction)}expiring`)
const TOUCH = { step: 'touch', ttlMs: TTL_MS } as const
/** Also the interval of progress reports, so that even a short watch gets several to check. */
const POLL_MS = 200

interface WatchRecorder {
  readonly start: Key
  readonly end: Key
  log: WatchLog | undefined
}

/**
 * Watches the writes of all other clients, and adds some that expire. The first watcher follows the
 * whole keyspace, and moves to another node when its own one stops. The others watch a part of it
 * for a moment, and read the rest from the history at the end.
 */
export class WatchWorkload extends Workload {
  /** `resets` counts the watches that had to begin anew. */
  readonly counts = { events: 0, expired: 0, scans: 0, resumes: 0, resets: 0 }
  readonly #watchers: readonly WatchRecorder[]
  readonly #logs: WatchLog[] = []
  readonly #scans: ScanResult[] = []
  #firstWatcher: Promise<void> | undefined

  constructor(cluster: SimulatedCluster, { clients }: { readonly clients: number }) {
    super(cluster)
    this.#watchers = Array.from({ length: clients }, (_, i) => {
      const from = this.random.below(7) / 10
      const span = i === 0 ? { start: '', end: '\xff' } : { start: keyAtFraction(from), end: keyAtFraction(from + 0.3) }
      return { log: undefined, ...span }
    })
  }

  start(): void {
    const [first, ...others] = this.#watchers
    this.#firstWatcher = this.#watch(first!, () => this.isStopped)
    for (const watcher of others) {
      this.busy++
      void this.sleep(this.random.below(3_000))
        .then(() => this.#watch(watcher, () => this.isStopped || watcher.log !== undefined))
        .then(() => this.busy--)
    }
    void this.#scanAndWrite()
  }

  /** Call once the cluster is healed and the clients are idle. Every watch must catch up. */
  async check(acknowledged: WatchGroundTruth['acknowledged']): Promise<void> {
    await this.#firstWatcher
    let last: Version | undefined
    while (last === undefined) last = await this.#tryScan()
    await Promise.all(this.#watchers.map((one) => this.#watch(one, () => (one.log?.through ?? 0) >= last)))
    const ttlOf = (key: Key, value: Uint8Array) =>
      (EXPIRING_KEYS.includes(key) ? TTL_MS : ttlMsIn(value)) * TIMESTAMPS_PER_MS
    const fault = checkWatches(this.#logs, { scans: this.#scans, acknowledged, ttlOf })
    if (fault !== undefined) this.violations.push(fault)
  }

  async #watch(watcher: WatchRecorder, isDone: () => boolean): Promise<void> {
    const { start, end } = watcher
    while (!isDone()) {
      const machine = this.pickGateway()
      const node = machine?.node
      const since = watcher.log?.through || undefined
      const plan = { prefixes: [PREFIX], start, end, since, values: true, initial: true }
      // The final check must outlast the wait for a replica that never returns.
      const stallMs = this.isStopped ? undefined : 2_000
      const watch = node?.router.watch({ progressMs: POLL_MS, stallMs, ...plan })
      if (since !== undefined) this.counts.resumes++
      let isOpen = watch !== undefined
      if (watch !== undefined) {
        void this.#read(watcher, watch).then(() => {
          isOpen = false
        })
      }
      do await this.sleep(POLL_MS)
      while (isOpen && machine!.runs(node!) && !isDone())
      watch?.close()
    }
  }

  async #read(watcher: WatchRecorder, watch: Watch): Promise<void> {
    try {
      for (let items = await watch.next(); items !== undefined; items = await watch.next()) {
        for (const item of items) {
          if (item.reset) this.#beginLog(watcher)
          watcher.log!.items.push(item)
          if (!item.more) watcher.log!.through = item.version
          this.counts.events += item.events.length
          this.counts.expired += item.events.filter(({ type }) => type === 'expire').length
        }
      }
    } catch (error) {
      if (!hasCode(error, 'CLOSED') && !hasCode(error, 'UNAVAILABLE')) this.violations.push(`a watch failed: ${error}`)
    }
  }

  #beginLog(watcher: WatchRecorder): void {
    if (watcher.log !== undefined) this.counts.resets++
    watcher.log = { start: PREFIX + watcher.start, end: PREFIX + watcher.end, items: [], through: 0 }
    this.#logs.push(watcher.log)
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
    else this.counts.scans = this.#scans.push(scan)
    return scan?.at
  }

  async #attempt<T>(act: (node: CordilleraNode, deadlineMs: number) => Promise<T>): Promise<T | undefined> {
    const result = await this.attempt((node) => act(node, this.cluster.clock.now() + 1_000))
    return result instanceof Error ? undefined : result
  }
}
