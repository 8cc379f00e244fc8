import { Buffer } from 'node:buffer'
import { type Key, ManualClock, SeededRandom, silentLogger } from '@cordillera/base'
import { type Descriptor, MvccWrite, SafePoint, type ScanEntry, type ScanPlan } from '@cordillera/ranges'
import { expect, it } from 'vitest'
import { OverlayDisk } from '../../disk/overlay-disk.js'
import { MemoryEngine } from '../engine/memory-engine.js'
import { StateStore } from '../state-store.js'

const KEYS = 160
const MIDDLE = keyOf(KEYS / 2)
const ALL: ScanPlan = { start: '', end: null, reverse: false, limit: 20, bytesMax: 1 << 20, values: true, at: 0 }

function keyOf(n: number): Key {
  return `a-long-key-\xe9-${String(n).padStart(3, '0')}`
}

function descriptor(rangeId: number): Descriptor {
  const span = rangeId === 1 ? { start: '', end: MIDDLE } : { start: MIDDLE, end: null }
  const replicas = [{ replicaId: rangeId, nodeId: 1, type: 'voter' as const }]
  return { rangeId, ...span, epoch: { version: 1, confVersion: 1 }, replicas }
}

/** A store with two replicas, and a plain map of every version that it was given. */
class Model {
  readonly clock = new ManualClock()
  readonly engine: MemoryEngine
  readonly versions = new Map<Key, MvccWrite[]>()
  readonly replicaIds = [1, 2]
  store!: StateStore
  version = 1
  safePoint = 1

  constructor(writeDelayMs = 0) {
    this.engine = new MemoryEngine({ clock: this.clock, writeDelayMs })
  }

  async open(memoryBytesMax = 1 << 20): Promise<this> {
    const { engine, clock } = this
    const options = { engine, clock, disk: new OverlayDisk(), logger: silentLogger, flushPartBytesMax: 2_000 }
    this.store = await clock.run(StateStore.open({ memoryBytesMax, ...options }))
    for (const rangeId of [1, 2]) await this.#create(rangeId)
    return this
  }

  write(key: Key, value: string | undefined, lifetime?: number): void {
    const replica = this.store.replicas.get(this.replicaIds[key < MIDDLE ? 0 : 1]!)!
    const version = ++this.version
    const bytes = value === undefined ? undefined : Buffer.from(value)
    const write = MvccWrite.of(key, version, bytes, undefined, lifetime && version + lifetime)
    this.store.apply(replica, replica.appliedIndex + 1, 1, [write])
    this.versions.set(key, [write, ...(this.versions.get(key) ?? [])])
  }

  /** Deletes the rows of the second range without a memtable. */
  async replaceSecond(): Promise<void> {
    await this.clock.run(this.store.replicaRecords.remove(this.store.replicas.get(this.replicaIds[1]!)!))
    for (const key of this.versions.keys()) if (key >= MIDDLE) this.versions.delete(key)
    this.replicaIds[1]!++
    await this.#create(2)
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

  async check(plan: ScanPlan): Promise<void> {
    const [found, expected] = await this.clock.run(this.scan(plan))
    expect(found).toBe(expected)
  }

  async #create(rangeId: number): Promise<void> {
    const replica = { replicaId: this.replicaIds[rangeId - 1]!, descriptor: descriptor(rangeId) }
    await this.clock.run(this.store.replicaRecords.create([{ applied: { index: 0, term: 0 }, ...replica }]))
  }
}

it.each(Array.from({ length: 40 }, (_, seed) => seed))('scans agree with a plain map, seed %i', async (seed) => {
  const random = new SeededRandom(seed)
  const anyOf = <T>(...items: T[]): T => items[random.below(items.length)]!
  const model = await new Model(anyOf(0, 1)).open(anyOf(12_000, 40_000, 1 << 20))
  const { store, clock, engine } = model
  const scans: Promise<[string, string]>[] = []
  const writesPerMille = anyOf(30, 150, 300)
  const bound = () => keyOf(random.below(KEYS)) + anyOf('', '', '\x00')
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
    else if (dice < 681) await model.replaceSecond()
    else if (dice < 700) await clock.drain()
    else await clock.next()
  }
  for (const [found, expected] of await clock.run(Promise.all(scans))) expect(found).toBe(expected)
  expect(model.store.stats.rowCacheHits).toBeGreaterThan(10)
  await clock.run(store.close())
  expect([engine.openSnapshots, engine.blockingReads]).toEqual([0, 0])
})

async function withRows(): Promise<Model> {
  const model = await new Model().open()
  for (let n = 0; n < 10; n++) model.write(keyOf(n), 'old')
  await model.clock.run(model.store.flush())
  return model
}

it('a flush does not cost the next scan its hit', async () => {
  const model = await withRows()
  await model.check(ALL)
  model.write(keyOf(3), 'new')
  model.write(keyOf(4), undefined)
  await model.clock.run(model.store.flush())
  await model.check(ALL)
  expect(model.store.stats.rowCacheHits).toBe(1)
})

it.each(['isBackground', 'isVerified'])('a scan that %s neither fills nor reads the cache', async (flag) => {
  const model = await withRows()
  for (const plan of [{ [flag]: true, ...ALL }, ALL, { [flag]: true, ...ALL }]) await model.check(plan)
  expect(model.store.stats.rowCacheHits).toBe(0)
})
