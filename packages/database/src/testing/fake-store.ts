import { CordilleraError, type Key, NO_BYTES, type Version } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import {
  isUnconditionalAdd,
  type KeySpan,
  type ModifyStep,
  type ScanPage,
  type ScanPlan,
  spanContains,
  type VersionedValue,
} from '@cordillera/ranges'
import type { CountPlan, WatchItem, WatchPlan } from '@cordillera/router'
import { expect, onTestFinished } from 'vitest'
import { type Cordillera, createDatabase } from '../database.js'
import type { DatabaseDeps } from '../database-deps.js'
import type { DatabaseOptions } from '../options/database-options.js'
import type {
  BatchOptions,
  Call,
  DatabaseStore,
  ModifyOptions,
  OpenSnapshot,
  ReadDone,
  SpanAdminClient,
  StoreTransactions,
  StoreWatch,
  WriteDone,
  WriteOperation,
  WriteOptions,
} from '../store/database-store.js'
import { unlessCancelled } from '../waiting.js'

/** A store in memory that keeps every version. Nothing expires, and it has no sessions. */
export class FakeStore implements DatabaseStore {
  readonly source = this
  readonly coordination = undefined
  readonly clock = Object.assign(new ManualClock(), { defer: setImmediate })
  /** Every write so far. Its version is its position, counted from 1. */
  readonly writes: (readonly WriteOperation[])[] = []
  /** The arguments of all calls on `spans`. */
  readonly spanCalls: unknown[] = []
  openSnapshots = 0
  /** Reads, scans and new snapshots wait for this. */
  readsWaitFor: Promise<unknown> = Promise.resolve()
  #onWrite: (() => void)[] = []

  readonly spans: SpanAdminClient = {
    approximateBytes: async (span) => this.spanCalls.push(span),
    compact: async (span) => void this.spanCalls.push(span),
    presplit: async (keys) => void this.spanCalls.push(keys),
    resetHistory: async (span) => void this.spanCalls.push(span),
  }

  readonly transactions: StoreTransactions = {
    openSnapshot: (call) => this.openSnapshot('shared', undefined, call),
    get: async (key, at) => this.getSync(key, at),
    scan: (plan, call) => this.scan(plan, call),
    count: (plan, call) => this.count(plan, call),
    commit: async ({ at, mutations, reads }, call) => {
      const conflicts = ({ key }: WriteOperation): boolean =>
        mutations.some((mutation) => mutation.key === key && !isUnconditionalAdd(mutation)) ||
        reads.some((span) => spanContains(span, key))
      if (this.writes.slice(at).flat().some(conflicts)) throw new CordilleraError('TRANSACTION_CONFLICT')
      const writes = mutations.map((one) => ({
        key: one.key,
        value: one.kind === 'put' ? one.value : undefined,
        ...(one.kind === 'add' && { by: one.by }),
      }))
      return this.write(writes, undefined, call)
    },
    backOff: async (tries) => tries < 20,
    now: () => 0,
    pause: () => undefined,
  }

  getSync(key: Key, at: Version): VersionedValue | undefined {
    for (let version = at || this.writes.length; version > 0; version--) {
      const written = this.writes[version - 1]?.findLast((operation) => operation.key === key)
      if (written) return written.value && { version, value: written.value, expiresAt: written.expiresAt }
    }
    return undefined
  }

  get(key: Key, at: Version, done: ReadDone, call?: Call): void {
    const answer = call?.cancellation?.raceCallback(done) ?? done
    void this.readsWaitFor.then(() => answer(undefined, this.getSync(key, at)))
  }

  getStale(key: Key, _staleMs: number, done: ReadDone, call?: Call): void {
    this.get(key, 0, done, call)
  }

  async scan(plan: ScanPlan, call?: Call): Promise<ScanPage> {
    await unlessCancelled(call?.cancellation, this.readsWaitFor)
    const keys = [...new Set(this.writes.flat().map(({ key }) => key))].filter((key) => spanContains(plan, key)).sort()
    const found = (plan.reverse ? keys.reverse() : keys).flatMap((key) => {
      const entry = this.getSync(key, plan.at)
      return entry === undefined ? [] : { key, ...entry }
    })
    return { entries: found.slice(0, plan.limit), more: found.length > plan.limit }
  }

  async count(plan: CountPlan, call?: Call): Promise<number> {
    const all = { reverse: false, values: false, limit: Number.MAX_SAFE_INTEGER, bytesMax: Number.MAX_SAFE_INTEGER }
    return (await this.scan({ ...plan, ...all }, call)).entries.length
  }

  async openSnapshot(_sharing?: 'shared', _spans?: readonly KeySpan[], call?: Call): Promise<OpenSnapshot> {
    await unlessCancelled(call?.cancellation, this.readsWaitFor)
    this.openSnapshots++
    // The version 0 would mean the present.
    if (this.writes.length === 0) this.writes.push([])
    return { version: this.writes.length, close: () => this.openSnapshots-- }
  }

  put(key: Key, value: Uint8Array | undefined, done: WriteDone, options?: WriteOptions, call?: Call): void {
    this.write([{ key, value, ...options }], undefined, call).then((version) => done(undefined, version), done)
  }

  delete(key: Key, done: WriteDone, options?: WriteOptions, call?: Call): void {
    this.put(key, undefined, done, options, call)
  }

  async write(operations: readonly WriteOperation[], _options?: BatchOptions, call?: Call): Promise<Version> {
    call?.cancellation?.throwIfEnded()
    for (const { key, ifVersion } of operations) {
      const version = this.getSync(key, 0)?.version ?? 0
      if ((ifVersion ?? version) !== version) throw new CordilleraError('VERSION_MISMATCH')
    }
    const written: WriteOperation[] = []
    this.writes.push(written)
    for (const operation of operations) {
      const { key, by, isCheck } = operation
      if (by !== undefined) written.push({ key, value: Buffer.from(`${this.#counterOf(key) + by}`) })
      else if (!isCheck) written.push(operation)
    }
    call?.cancellation?.noteWrite()
    for (const wake of this.#onWrite.splice(0)) wake()
    return this.writes.length
  }

  async modify(key: Key, step: ModifyStep, { ifVersion }: ModifyOptions, call?: Call): Promise<number> {
    const value = this.getSync(key, 0)?.value
    if (step.step !== 'add') return this.write([{ key, value, ifVersion }], undefined, call)
    const sum = this.#counterOf(key) + step.by
    await this.write([{ key, value: undefined, by: step.by }], undefined, call)
    return sum
  }

  #counterOf(key: Key): number {
    return Number(`${this.getSync(key, 0)?.value ?? 0}`)
  }

  watch({ prefixes: [prefix], start, end, initial }: WatchPlan): StoreWatch {
    const span = { start: prefix + start, end: prefix + (end ?? '\xff') }
    let version = this.writes.length
    let isClosed = false
    let isLoading = initial === true
    const itemOf = (writes: readonly Pick<WriteOperation, 'key' | 'value'>[]): WatchItem => ({
      version: version || 1,
      events: writes
        .filter(({ key }) => spanContains(span, key))
        .map(({ key, value }) => ({ type: value ? 'put' : 'del', key, value: value ?? NO_BYTES })),
    })
    return {
      started: Promise.resolve(version),
      sync: async () => this.writes.length,
      next: async () => {
        if (isLoading) {
          isLoading = false
          const page = await this.scan({
            ...span,
            at: version,
            reverse: false,
            values: true,
            limit: 1e6,
            bytesMax: 1e6,
          })
          return [{ ...itemOf(page.entries), reset: true }]
        }
        while (!isClosed && version === this.writes.length) await new Promise<void>((wake) => this.#onWrite.push(wake))
        return isClosed ? undefined : [itemOf(this.writes[version++]!)]
      },
      close: () => {
        isClosed = true
        for (const wake of this.#onWrite.splice(0)) wake()
      },
    }
  }

  splitByRange(span: KeySpan): KeySpan[] {
    return [span]
  }

  keepAlive<Result>(wait: Promise<Result>): Promise<Result> {
    return wait
  }

  async keyspaces(): Promise<never[]> {
    return []
  }

  async close(): Promise<void> {}
}

/** Creates a database that is still opening. It must not leak a snapshot. */
export function fakeDatabase(
  options?: DatabaseOptions<string, string>,
  deps?: Partial<DatabaseDeps>,
): { db: Cordillera; store: FakeStore } {
  const store = new FakeStore()
  const db = createDatabase(
    { keyspace: 'shop', openStore: async () => store, clock: store.clock, optionNames: [], ...deps },
    options,
  )
  onTestFinished(async () => {
    await db.close()
    expect(store.openSnapshots).toBe(0)
  })
  return { db, store }
}

export const coded = (code: string, text = '') =>
  expect.objectContaining({ code, message: expect.stringContaining(text) })

/** Each key is its own value. */
export const puts = (...keys: string[]) => keys.map((key) => ({ type: 'put' as const, key, value: key }))
