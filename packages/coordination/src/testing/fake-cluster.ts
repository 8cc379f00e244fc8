import { CordilleraError, type Key, NO_BYTES, SeededRandom, sleep, type Version } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { expiryOf, type ScanEntry, TIMESTAMPS_PER_MS } from '@cordillera/ranges'
import type { WatchEvent, WatchItem, WatchPlan } from '@cordillera/router'
import { CoordinationClient, LeaseSession } from '../coordination-client.js'
import type { CoordinationDeps, CoordinationRouter } from '../coordination-store.js'
import { createEntry, queuePrefix, readQueue } from '../lock-entry.js'

export const QUEUE = queuePrefix('default', 'lock')
/** Sessions renew every 2.5 s, and their safe time is 5 s. */
export const TTL_MS = 10_000

/** Keys with versions and expiry, on virtual time. Each call takes a millisecond each way. */
export class FakeCluster {
  readonly clock = new ManualClock()
  readonly watches = new Set<FakeWatch>()
  /** How far the oracle's time is ahead. Expiry is never reported, as if those events were late. */
  aheadMs = 0
  scans = 0
  readonly #entries = new Map<Key, ScanEntry>()
  readonly #random = new SeededRandom(1)
  #last: Version = 0

  readonly router: CoordinationRouter = {
    put: (key, value, _, done, { guard: { ifVersion, ttlMs, expiresAt } = {} } = {}) =>
      this.#write(key, ifVersion, done, (version) => {
        const end = ttlMs === undefined ? expiresAt : expiryOf(version, ttlMs)
        this.#entries.set(key, { key, value, version, ...(end && { expiresAt: end }) })
        this.#report(version, { type: 'put', ...this.#entries.get(key)! })
      }),
    delete: (key, _, done, { guard } = {}) =>
      this.#write(key, guard?.ifVersion, done, (version) => {
        this.#entries.delete(key)
        this.#report(version, { type: 'del', key, value: NO_BYTES })
      }),
    modify: (key, step, _, done, { guard } = {}) =>
      this.#write(key, guard?.ifVersion, done, (version) => {
        if (step.step !== 'touch') throw new Error(`unexpected step ${step.step}`)
        this.#entries.set(key, { ...this.#entries.get(key)!, version, expiresAt: expiryOf(version, step.ttlMs) })
      }),
    scan: async ({ start, end }) => {
      if (start === QUEUE) this.scans++
      return { at: this.#timestamp(), entries: this.#live(start, end!), more: false }
    },
  }

  /** A process with one session. Set `fault` to fail all its calls, before or after their effect. */
  connect() {
    const send: CoordinationDeps['send'] = async (call) => {
      await sleep(this.clock, 1)
      if (process.fault === 'cut-off') throw new CordilleraError('UNAVAILABLE')
      const result = await call(this.router, Number.POSITIVE_INFINITY).finally(() => sleep(this.clock, 1))
      if (process.fault === 'answers-lost') throw new CordilleraError('OUTCOME_UNKNOWN')
      return result
    }
    const coordination = new CoordinationClient(
      { clock: this.clock, send, watch: (plan) => this.#watch(plan) },
      this.#random,
    )
    const { store, queues } = coordination
    const session = new LeaseSession(coordination, TTL_MS)
    const lock = (waitMs = Number.POSITIVE_INFINITY) => session.lock(QUEUE, { value: NO_BYTES, waitMs })
    const process = { coordination, store, queues, session, lock, fault: '' as '' | 'cut-off' | 'answers-lost' }
    return process
  }

  /** Adds an entry that nobody renews. */
  async join(id: string, ttlMs = TTL_MS) {
    return (await this.run(createEntry(this.connect().store, { key: QUEUE + id, ttlMs, value: NO_BYTES })))!
  }

  async queue() {
    return (await this.run(readQueue(this.connect().store, QUEUE))).entries
  }

  get(key: Key): ScanEntry | undefined {
    this.#timestamp()
    return this.#live(key, `${key}\x00`)[0]
  }

  /** Renewals never run out of timers, so a wait needs a limit. */
  run<T>(promise: Promise<T>, withinMs = 60_000): Promise<T> {
    const timeUp = sleep(this.clock, withinMs).then(() => Promise.reject(new Error(`pending after ${withinMs} ms`)))
    return this.clock.run(Promise.race([promise, timeUp]))
  }

  pass(ms: number): Promise<void> {
    return this.clock.run(sleep(this.clock, ms))
  }

  #timestamp(): Version {
    this.#last = Math.max(this.#last + 1, (this.clock.now() + this.aheadMs) * TIMESTAMPS_PER_MS)
    return this.#last
  }

  #live(start: Key, end: Key): ScanEntry[] {
    return [...this.#entries.values()]
      .filter(({ key, expiresAt = Number.POSITIVE_INFINITY }) => key >= start && key < end && expiresAt > this.#last)
      .sort((a, b) => (a.key < b.key ? -1 : 1))
  }

  #write(key: Key, ifVersion: Version | undefined, done: Done, apply: (version: Version) => void): void {
    const isMet = ifVersion === undefined || ifVersion === (this.get(key)?.version ?? 0)
    if (isMet) apply(this.#timestamp())
    done(isMet ? undefined : new CordilleraError('VERSION_MISMATCH'), this.#last)
  }

  #report(version: Version, event: WatchEvent): void {
    for (const { plan, send } of this.watches)
      if (event.key >= plan.start && event.key < plan.end!) send([{ version, events: [event] }])
  }

  #watch(plan: WatchPlan) {
    let controller!: ReadableStreamDefaultController<WatchItem[]>
    const start = (given: typeof controller): void => {
      controller = given
    }
    const reader = new ReadableStream({ start }).getReader()
    const watch: FakeWatch = {
      plan,
      send: (items) => controller.enqueue(items),
      fail: (error) => this.watches.delete(watch) && controller.error(error),
    }
    this.watches.add(watch)
    const version = this.#timestamp()
    const events = this.#live(plan.start, plan.end!).map((entry) => ({ type: 'put' as const, ...entry }))
    watch.send([{ version, events, reset: true }])
    return {
      next: async () => (await reader.read()).value,
      close: () => this.watches.delete(watch) && controller.close(),
    }
  }
}

type Done = Parameters<CoordinationRouter['delete']>[2]

interface FakeWatch {
  readonly plan: WatchPlan
  send(items: WatchItem[]): void
  fail(error: Error): void
}
