import { Buffer } from 'node:buffer'
import { type Key, SeededRandom, silentLogger } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import {
  type Descriptor,
  MvccWrite,
  SafePoint,
  type ScanEntry,
  type ScanPlan,
  type Span,
  spanContains,
} from '@cordillera/ranges'
import { describe, expect, it } from 'vitest'
import { OverlayDisk } from '../../disk/overlay-disk.js'
import { MemoryEngine } from '../engine/memory-engine.js'
import type { ReplicaState } from '../replica-catalog.js'
import { StateStore, type StateStoreOptions } from '../state-store.js'
import { RowCacheBudget } from './row-cache-budget.js'

const KEYS = 160
const ALL: ScanPlan = { start: '', end: null, reverse: false, limit: 20, bytesMax: 1 << 20, values: true, at: 0 }

function keyOf(n: number): Key {
  return `a-long-key-\xe9-${String(n).padStart(3, '0')}`
}

function descriptorOf(rangeId: number, { start, end }: Span, version = 1): Descriptor {
  const replicas = [{ replicaId: rangeId, nodeId: 1, type: 'voter' as const }]
  return { rangeId, start, end, epoch: { version, confVersion: 1 }, replicas }
}

/** A store, and a plain map of every version that it was given. */
class Model {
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

it.each(Array.from({ length: 40 }, (_, seed) => seed))('scans agree with a plain map, seed %i', async (seed) => {
  const random = new SeededRandom(seed)
  const anyOf = <T>(...items: T[]): T => items[random.below(items.length)]!
  const rowCacheBudget = new RowCacheBudget(anyOf(6_000, 20_000, 1 << 20))
  const memory = anyOf<Partial<StateStoreOptions>>({ rowCacheBudget }, { memoryBytesMax: 2 * rowCacheBudget.bytesMax })
  const model = await new Model(anyOf(0, 1)).open(memory)
  const anyKey = () => keyOf(random.below(KEYS))
  const { store, clock, engine } = model
  const scans: Promise<[string, string]>[] = []
  const writesPerMille = anyOf(30, 150, 300)
  const bound = () => anyKey() + anyOf('', '', '\x00')
  for (let step = 0; step < 3_000; step++) {
    const dice = random.below(1_000)
    if (dice < writesPerMille) {
      const value = anyOf(undefined, '', `${step}`, `${step}`.repeat(20))
      const first = random.below(KEYS)
      const last = Math.min(KEYS - 1, first + (random.below(50) === 0 ? 100 : 0))
      for (let n = first; n <= last; n++)
        model.write(keyOf(n), value, anyOf(undefined, undefined, 1 + random.below(50)))
    } else if (dice < 650) {
      const [low, high] = [bound(), bound()].sort() as [Key, Key]
      const old = model.safePoint + random.below(model.version - model.safePoint + 1)
      const plan = {
        start: anyOf(low, low, low, ''),
        end: anyOf(high, null),
        reverse: anyOf(false, true),
        limit: anyOf(1, 3, 10, 200),
        bytesMax: anyOf(100, 1 << 20, 1 << 20),
        values: anyOf(true, true, false),
        at: anyOf(0, model.version, model.version, old),
      }
      scans.push(model.scan(plan))
    } else if (dice < 665) void store.flush()
    else if (dice < 675) {
      model.safePoint = model.version
      store.advanceSafePoint(SafePoint.of(model.safePoint))
    } else if (dice < 680) engine.isSlow = random.below(4) === 0
    else if (dice < 681) await model.remove(model.replicaOf(anyKey()))
    else if (dice < 683) await model.install(model.replicaOf(anyKey()), Array.from({ length: 60 }, anyKey))
    else if (dice < 685) model.split(anyKey())
    else if (dice < 687) model.merge(model.replicaOf(anyKey()))
    else if (dice < 700) await clock.drain()
    else await clock.next()
    if (store.rowCacheBytes > rowCacheBudget.bytesMax) expect.fail('the cache exceeds its limit')
  }
  for (const [found, expected] of await clock.run(Promise.all(scans))) expect(found).toBe(expected)
  expect(model.hits).toBeGreaterThan(10)
  await clock.run(store.close())
  expect([engine.openSnapshots, engine.blockingReads, rowCacheBudget.bytes]).toEqual([0, 0, 0])
})

async function withRows(count = 10, options: Partial<StateStoreOptions> = {}, value = 'old'): Promise<Model> {
  const model = await new Model(1).open(options)
  for (let n = 0; n < count; n++) model.write(keyOf(n), value)
  model.store.advanceSafePoint(SafePoint.of(Number.MAX_SAFE_INTEGER))
  await model.flush()
  return model
}

/** Scans all keys in short pages, and returns the part of the scans that were hits. */
async function readAll(model: Model, count: number): Promise<number> {
  let hits = 0
  for (let n = 0; n < count; n += 10) if (await model.read({ start: keyOf(n), end: keyOf(count), limit: 10 })) hits++
  return hits / (count / 10)
}

describe('a scan', () => {
  it.each([{}, { reverse: true }, { values: false }])('is a miss and then a hit (%o)', async (plan) => {
    const model = await withRows(100)
    expect([await model.read(plan), await model.read(plan)]).toEqual([false, true])
    expect(model.store.stats).toMatchObject({ rowCacheHits: 1, rowCacheMisses: 1 })
  })

  it('stays a hit after a flush', async () => {
    const model = await withRows()
    await model.read()
    model.write(keyOf(3), 'new')
    model.write(keyOf(4), undefined)
    await model.flush()
    expect(await model.read()).toBe(true)
  })

  it('fills the cache while a flush is being written', async () => {
    const model = await withRows()
    model.engine.stallWrites()
    model.write(keyOf(3), 'new')
    const flushed = model.store.flush()
    await model.clock.drain()
    expect([await model.read(), await model.read()]).toEqual([false, true])
    model.engine.releaseWrites()
    await model.clock.run(flushed)
    await model.read()
  })

  it.each(['isBackground', 'isVerified'])('that %s neither fills nor reads the cache', async (flag) => {
    const model = await withRows()
    for (const plan of [{ [flag]: true }, {}, { [flag]: true }]) expect(await model.read(plan)).toBe(false)
  })

  it('that is long leaves nothing in the cache', async () => {
    const model = await withRows(300)
    await model.read({ limit: 300 })
    expect(model.store.rowCacheBytes).toBe(0)
  })

  it('reads the engine if a stale row is unreadable', async () => {
    const model = await withRows()
    await model.read()
    model.write(keyOf(3), 'new')
    await model.flush()
    model.engine.failReads(() => new Error('a bad sector'))
    expect(await model.read()).toBe(false)
  })

  it('queues for the engine once the hits of its turn have taken much memory', async () => {
    const model = await withRows(20, {}, 'x'.repeat(10_000))
    await model.read()
    await model.clock.run(Promise.all(Array.from({ length: 200 }, () => model.store.scan(ALL))))
    expect(model.hits).toBe(Math.ceil((16 << 20) / (20 * (10_000 + keyOf(0).length) + 21 * 128)))
    expect(await model.read()).toBe(true)
  })
})

describe('the memory of pages', () => {
  const VALUE = 'x'.repeat(1_000)

  it('goes to the store that scans, and returns when that closes', async () => {
    const rowCacheBudget = new RowCacheBudget(150_000)
    const [first, second] = [
      await withRows(100, { rowCacheBudget }, VALUE),
      await withRows(100, { rowCacheBudget }, VALUE),
    ]
    await readAll(first, 100)
    expect(await readAll(first, 100)).toBe(1)
    for (let round = 0; round < 20; round++) await readAll(second, 100)
    expect(await readAll(second, 100)).toBe(1)
    expect(first.store.rowCacheBytes + second.store.rowCacheBytes).toBe(rowCacheBudget.bytes)
    expect(rowCacheBudget.bytes).toBeLessThanOrEqual(150_000)
    await second.clock.run(second.store.close())
    expect(rowCacheBudget.bytes).toBe(first.store.rowCacheBytes)
  })

  it('yields to unflushed writes', async () => {
    const model = await withRows(100, { memoryBytesMax: 300_000 }, VALUE)
    await readAll(model, 100)
    expect(model.store.rowCacheBytes).toBeGreaterThan(100_000)
    while (!model.store.flusher.isFull) model.write(keyOf(999), VALUE)
    expect(model.store.rowCacheBytes).toBe(0)
  })

  it.each([false, true])('goes to the values for gets unless scans go on (%s)', async (isScanning) => {
    const model = await withRows(100, { memoryBytesMax: 300_000 }, VALUE)
    await readAll(model, 100)
    for (let n = 200; n < 800; n++) {
      model.write(keyOf(n), VALUE)
      if (n % 50 !== 49) continue
      if (isScanning) expect(await readAll(model, 100)).toBe(1)
      await model.flush()
    }
    expect(model.store.rowCacheBytes > 100_000).toBe(isScanning)
    expect(model.store.rowCacheBytes === 0).toBe(!isScanning)
  })
})
