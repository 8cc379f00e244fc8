import { Buffer } from 'node:buffer'
import { type Key, silentLogger } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import {
  type Descriptor,
  MvccWrite,
  SafePoint,
  type ScanEntry,
  type ScanPlan,
  type Span,
  spanContains,
  type VersionedValue,
} from '@cordillera/ranges'
import { expect } from 'vitest'
import { OverlayDisk } from '../../disk/overlay-disk.js'
import { MemoryEngine } from '../engine/memory-engine.js'
import type { ReplicaState } from '../replica-catalog.js'
import { StateStore, type StateStoreOptions } from '../state-store.js'

export const KEYS = 160
export const ALL: ScanPlan = { start: '', end: null, reverse: false, limit: 20, bytesMax: 1 << 20, values: true, at: 0 }

export function keyOf(n: number): Key {
  return `a-long-key-\xe9-${String(n).padStart(3, '0')}`
}

function descriptorOf(rangeId: number, { start, end }: Span, version = 1): Descriptor {
  const replicas = [{ replicaId: rangeId, nodeId: 1, type: 'voter' as const }]
  return { rangeId, start, end, epoch: { version, confVersion: 1 }, replicas }
}

/** A store, and a plain map of every version that it was given. */
export class Model {
  readonly clock = new ManualClock()
  readonly engine: MemoryEngine
  readonly versions = new Map<Key, MvccWrite[]>()
  store!: StateStore
  version = 1
  safePoint = 1
  #lastReplicaId = 0

  constructor(writeDelayMs = 0) {
    this.engine = new MemoryEngine({ clock: this.clock, writeDelayMs })
  }

  async open(options: Partial<StateStoreOptions> = {}, range = descriptorOf(1, ALL)): Promise<this> {
    const { engine, clock } = this
    const platform = { engine, clock, disk: new OverlayDisk(), logger: silentLogger }
    this.store = await clock.run(StateStore.open({ flushPartBytesMax: 2_000, ...platform, ...options }))
    await this.#create(range)
    return this
  }

  get hits(): number {
    return this.store.stats.rowCacheHits
  }

  replicaOf(key: Key): ReplicaState {
    return [...this.store.replicas.values()].find(({ descriptor }) => spanContains(descriptor, key))!
  }

  write(key: Key, value: string | undefined, lifetime?: number): void {
    const replica = this.replicaOf(key)
    const version = ++this.version
    const bytes = value === undefined ? undefined : Buffer.from(value)
    const write = MvccWrite.of(key, version, bytes, undefined, lifetime && version + lifetime)
    this.store.apply(replica, replica.appliedIndex + 1, 1, [write])
    this.versions.set(key, [write, ...(this.versions.get(key) ?? [])])
  }

  flush(): Promise<unknown> {
    return this.clock.run(this.store.flush())
  }

  split(key: Key): void {
    const replica = this.replicaOf(key)
    const { rangeId, start, end, epoch } = replica.descriptor
    if (key === start) return
    const replicaId = ++this.#lastReplicaId
    const left = descriptorOf(rangeId, { start, end: key }, epoch.version + 1)
    const descriptor = descriptorOf(replicaId, { start: key, end }, epoch.version + 1)
    const right = { replicaId, descriptor, applied: { index: 1, term: 1 } }
    this.store.applySplit(replica, replica.appliedIndex + 1, 1, left, right)
  }

  merge(left: ReplicaState): void {
    const { rangeId, start, end, epoch } = left.descriptor
    const right = end === null ? undefined : this.replicaOf(end)
    if (right === undefined || right.flushedIndex === 0) return
    const version = Math.max(epoch.version, right.descriptor.epoch.version) + 1
    const whole = descriptorOf(rangeId, { start, end: right.descriptor.end }, version)
    this.store.applyMerge(left, left.appliedIndex + 1, 1, whole, right)
  }

  /** Deletes the replica's rows without a memtable, and creates an empty replica in its place. */
  async remove(replica: ReplicaState): Promise<void> {
    await this.#scanDuring(this.store.replicaRecords.remove(replica))
    this.#forget(replica.descriptor)
    await this.#create(replica.descriptor)
  }

  /** Installs a Raft snapshot from another store, which has only these keys. */
  async install(replica: ReplicaState, keys: readonly Key[]): Promise<void> {
    const { descriptor } = replica
    const source = await new Model().open({}, descriptor)
    source.version = this.version
    for (const key of keys) if (spanContains(descriptor, key)) source.write(key, 'installed')
    const leader = source.replicaOf(descriptor.start)
    do source.store.apply(leader, leader.appliedIndex + 1, 1, [])
    while (leader.appliedIndex <= replica.appliedIndex)
    await source.flush()
    const snapshot = await source.clock.run(source.store.snapshots.open(leader))
    const staged = this.store.snapshots.stage(replica.replicaId)
    while (!staged.isComplete) await this.clock.run(staged.add((await source.clock.run(snapshot.next()))!))
    await this.#scanDuring(this.store.snapshots.install(staged))
    this.#forget(descriptor)
    for (const [key, writes] of source.versions) this.versions.set(key, writes)
    this.version = source.version
  }

  /** Resolves to the page that the store has read, and the one that it should have read. */
  scan(plan: ScanPlan): Promise<[found: string, expected: string]> {
    const { start, end, at, reverse, limit, bytesMax } = plan
    const keys = [...this.versions.keys()].filter((key) => start <= key && (end === null || key < end)).sort()
    const visible = (reverse ? keys.reverse() : keys).flatMap((key) => {
      const write = this.versions.get(key)!.find(({ version }) => at === 0 || version <= at)
      return write?.value === undefined || (at > 0 && (write.expiresAt ?? Infinity) <= at) ? [] : [write]
    })
    let bytes = 0
    const fitting = visible.filter(({ key, value }, i) => {
      bytes += key.length + (plan.values ? value!.length : 0)
      return i === 0 || (i < limit && bytes <= bytesMax)
    })
    const show = (rows: readonly (MvccWrite | ScanEntry)[], values: boolean) =>
      rows.map((row) => [row.key, row.version, row.expiresAt, values ? Buffer.from(row.value!) : '']).join(' ')
    const expected = `${show(fitting, plan.values)} ${fitting.length < visible.length}`
    const page = this.store.scan(plan)
    return page.then(({ entries, more }) => [`${show(entries, true)} ${more}`, expected])
  }

  /** Resolves to the value that the store has read at `at` (0 for the newest), and the right one. */
  async get(key: Key, at = 0): Promise<[found: string, expected: string]> {
    const write = this.versions.get(key)?.find(({ version }) => at === 0 || version <= at)
    const expected = at > 0 && (write?.expiresAt ?? Infinity) <= at ? undefined : write
    const show = (row: MvccWrite | VersionedValue | undefined) =>
      `${key} at ${at}: ${row?.value && [row.version, row.expiresAt, Buffer.from(row.value)]}`
    return [show(await (at === 0 ? this.store.read(key) : this.store.getAt(key, at))), show(expected)]
  }

  /** Checks the result of a get, and returns whether it has spared the engine. */
  async isHit(key: Key, at = 0): Promise<boolean> {
    const { engineReads } = this.store.stats
    const [found, expected] = await this.clock.run(this.get(key, at))
    expect(found).toBe(expected)
    return this.store.stats.engineReads === engineReads
  }

  /** Checks the result of a scan, and returns whether it was a hit. */
  async read(plan: Partial<ScanPlan> = {}): Promise<boolean> {
    const { hits } = this
    const [found, expected] = await this.clock.run(this.scan({ ...ALL, ...plan }))
    expect(found).toBe(expected)
    return this.hits > hits
  }

  /** Pages cross the bounds of ranges, so they may be filled and refreshed at any step. */
  async #scanDuring(work: Promise<unknown>): Promise<void> {
    let isDone = false
    const done = work.finally(() => {
      isDone = true
    })
    for (let turn = 0; !isDone; turn++) {
      if (turn % 4 === 0 && turn < 40) void this.store.scan({ ...ALL, start: keyOf(4 * turn), limit: 30 })
      if (turn < 40) void this.store.read(keyOf(4 * turn))
      await this.clock.next()
    }
    await done
  }

  #forget(span: Span): void {
    for (const key of this.versions.keys()) if (spanContains(span, key)) this.versions.delete(key)
  }

  async #create(descriptor: Descriptor): Promise<void> {
    const replica = { replicaId: ++this.#lastReplicaId, descriptor, applied: { index: 0, term: 0 } }
    await this.clock.run(this.store.replicaRecords.create([replica]))
  }
}

export async function withRows(count = 10, options: Partial<StateStoreOptions> = {}, value = 'old'): Promise<Model> {
  const model = await new Model(1).open(options)
  for (let n = 0; n < count; n++) model.write(keyOf(n), value)
  model.store.advanceSafePoint(SafePoint.of(Number.MAX_SAFE_INTEGER))
  await model.flush()
  return model
}
