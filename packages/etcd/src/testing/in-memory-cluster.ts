import { CordilleraError, type Key, NO_BYTES, SeededRandom, type Version } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import {
  type Fence,
  inheritHeader,
  type KeySpan,
  keepsLease,
  type Mutation,
  type ScanEntry,
  type ScanPlan,
  spanContains,
  TIMESTAMPS_PER_MS,
  tryValueHeader,
  type VersionedValue,
  type WriteGuard,
} from '@cordillera/ranges'
import type { TransactionChange, Watch, WatchEvent, WatchItem, WatchPlan } from '@cordillera/router'
import type { EtcdNode } from '../etcd-backend.js'

const FIRST_TIMESTAMP = 1_800_000_000_000_000

type Done = (error: unknown, version?: Version) => void

/**
 * A cluster as the gateway sees it: one map that keeps all versions, and answers at once. Several
 * gateways may share it. Ranges, leaders and networks are left to the simulator's scenarios.
 */
export class InMemoryCluster {
  readonly clock = new ManualClock()
  /** Every commit, oldest first. */
  readonly log: WatchItem[] = []
  /** The open snapshots, with one element for each holder. */
  readonly held: Version[] = []
  /** While true, reads, writes and snapshots fail with UNAVAILABLE. */
  isDown = false
  /** If true, more transactions commit without a snapshot. */
  isOneRange = true
  /** A watch from an older version fails with COMPACTED. */
  changesFrom: Version = 0
  conflicts = 0
  /** Runs once, between the reads of the next transaction and its commit. */
  beforeCommit: (() => Promise<unknown>) | undefined
  readonly #versions = new Map<Key, { version: Version; value: Uint8Array | undefined }[]>()
  readonly #wakers = new Set<() => void>()
  #timestamp = 0

  readonly node = {
    watchHistoryMs: 600_000,
    keepChangesAfter() {},
    snapshots: {
      openShared: (_: number, done: Done) => this.#answer(done, () => this.#hold(this.now())),
      open: (at: Version, _: number, done: Done) => this.#answer(done, () => this.#hold(at)),
      close: (at: Version) => {
        if (!this.held.includes(at)) throw new Error(`the snapshot ${at} is not open`)
        this.held.splice(this.held.indexOf(at), 1)
      },
    },
    router: {
      random: new SeededRandom(1),
      stats: { operationsLeaderless: 0 },
      admission: { tryAdmit: () => undefined, during: (call: unknown) => call, expectParts: () => () => {} },
      lockQueues: { newLockWaiter: () => undefined },
      reserver: { reserve: async () => ({ release() {} }) },
      getAt: (key: Key, at: Version) => this.#ifUp(() => this.get(key, at)),
      scan: (plan: ScanPlan) => this.#ifUp(() => this.#scan(plan)),
      count: (plan: KeySpan & { at: Version }) => this.#ifUp(() => this.entries(plan, plan.at).length),
      put: (key: Key, value: Uint8Array, _: number, done: Done, { guard = {} }: { guard?: WriteGuard } = {}) =>
        this.#answer(done, () => this.#apply([{ kind: 'put', key, value, guard }])),
      delete: (key: Key, _: number, done: Done, { guard = {} }: { guard?: WriteGuard } = {}) =>
        this.#answer(done, () => this.#apply([{ kind: 'delete', key, guard }])),
      transactions: {
        write: (mutations: readonly Mutation[], _: number, __: unknown, fence?: Fence) =>
          this.#commit({ at: Number.POSITIVE_INFINITY, reads: [], mutations, fence }),
        commit: (change: TransactionChange) => this.#commit(change),
        stepSender: { isInOneRange: () => this.isOneRange },
        backOff: async () => true,
      },
      watch: (plan: WatchPlan) => this.#watch(plan),
    },
  } as unknown as EtcdNode

  now(): Version {
    this.#timestamp = Math.max(this.#timestamp + 1, FIRST_TIMESTAMP + this.clock.now() * TIMESTAMPS_PER_MS)
    return this.#timestamp
  }

  /** For 0, it returns the newest version. */
  get(key: Key, at: Version = 0): VersionedValue | undefined {
    const found = this.#versions.get(key)?.findLast(({ version }) => at === 0 || version <= at)
    return found?.value && { version: found.version, value: found.value }
  }

  entries(span: KeySpan, at: Version = 0): ScanEntry[] {
    const keys = [...this.#versions.keys()].filter((key) => spanContains(span, key)).sort()
    return keys.flatMap((key) => {
      const found = this.get(key, at)
      return found === undefined ? [] : [{ key, ...found }]
    })
  }

  /** Runs the timers that are due within `ms`, and all the work that they cause. */
  async pass(ms = 0): Promise<void> {
    let isOver = false
    this.clock.after(ms, () => {
      isOver = true
    })
    do await new Promise(setImmediate)
    while (!isOver && this.clock.step())
  }

  #hold(at: Version): Version {
    this.held.push(at)
    return at
  }

  async #ifUp<Result>(act: () => Result): Promise<Result> {
    if (this.isDown) throw new CordilleraError('UNAVAILABLE')
    return act()
  }

  #answer(done: Done, act: () => Version): void {
    this.#ifUp(act).then((version) => done(undefined, version), done)
  }

  #scan(plan: ScanPlan) {
    const all = this.entries(plan as KeySpan, plan.at).map((entry) =>
      plan.values ? entry : { ...entry, value: NO_BYTES },
    )
    if (plan.reverse) all.reverse()
    return { at: plan.at, entries: all.slice(0, plan.limit), more: all.length > plan.limit }
  }

  async #commit({ at, reads, mutations, fence }: TransactionChange): Promise<Version> {
    const { beforeCommit } = this
    this.beforeCommit = undefined
    await beforeCommit?.()
    const isUsed = ({ key }: WatchEvent): boolean =>
      reads.some((span) => spanContains(span, key)) || mutations.some((mutation) => mutation.key === key)
    return this.#ifUp(() => {
      if (fence !== undefined && this.now() >= fence.until) throw new CordilleraError('LOCK_LOST')
      if (!this.log.some(({ version, events }) => version > at && events.some(isUsed))) return this.#apply(mutations)
      this.conflicts++
      throw new CordilleraError('TRANSACTION_CONFLICT')
    })
  }

  #apply(mutations: readonly Mutation[]): Version {
    const events = mutations.flatMap((mutation) => this.#eventsOf(mutation)).sort((a, b) => (a.key < b.key ? -1 : 1))
    const version = this.now()
    for (const { type, key, value } of events) {
      this.#versions.set(key, [
        ...(this.#versions.get(key) ?? []),
        { version, value: type === 'put' ? value : undefined },
      ])
    }
    this.log.push({ version, events })
    for (const wake of this.#wakers) wake()
    return version
  }

  /** Throws VERSION_MISMATCH if the guard fails. */
  #eventsOf(mutation: Mutation): WatchEvent[] {
    const { key, guard } = mutation
    const old = this.get(key)
    const version = old?.version ?? 0
    if ((guard?.ifVersion ?? version) !== version) throw new CordilleraError('VERSION_MISMATCH')
    if (guard?.ifPresent && old === undefined) throw new CordilleraError('VERSION_MISMATCH')
    if (mutation.kind !== 'put') return mutation.kind === 'delete' ? [{ type: 'del', key, value: NO_BYTES }] : []
    const value = Buffer.from(mutation.value)
    if (guard?.inherits) {
      const header = old && tryValueHeader(old.value, version)
      if (!keepsLease(value, header)) throw new CordilleraError('VERSION_MISMATCH')
      if (header !== undefined) inheritHeader(value, header)
    }
    return [{ type: 'put', key, value }]
  }

  #watch({ prefixes: [prefix], start, end, since = this.now(), progressMs }: WatchPlan): Watch {
    const span = { start: prefix + start, end: prefix + (end ?? '\uffff') }
    let [syncedAt, isClosed] = [0, false]
    let resume = (): void => {}
    const wake = (): void => resume()
    this.#wakers.add(wake)
    const changes = (): WatchItem[] =>
      this.log
        .filter(({ version }) => version > watch.version)
        .map(({ version, events }) => ({ version, events: events.filter(({ key }) => spanContains(span, key)) }))
        .filter(({ events }) => events.length > 0)
    const watch = {
      started: Promise.resolve(since),
      version: since,
      next: async (): Promise<WatchItem[] | undefined> => {
        if (watch.version < this.changesFrom) throw new CordilleraError('COMPACTED')
        const timer = progressMs === undefined ? undefined : this.clock.after(progressMs, () => void watch.sync())
        while (!isClosed && syncedAt <= watch.version && changes().length === 0) {
          await new Promise<void>((resolve) => (resume = resolve))
        }
        timer?.cancel()
        if (isClosed) return undefined
        const items = changes()
        watch.version = this.now()
        return [...items, { version: watch.version, events: [] }]
      },
      sync: async (): Promise<Version> => {
        syncedAt = this.now()
        wake()
        return syncedAt
      },
      close: (): void => {
        isClosed = true
        this.#wakers.delete(wake)
        wake()
      },
    }
    return watch
  }
}
