import { type Key, SeededRandom } from '@cordillera/base'
import { SafePoint } from '@cordillera/ranges'
import { describe, expect, it } from 'vitest'
import type { StateStoreOptions } from '../state-store.js'
import { ALL, KEYS, keyOf, Model, withRows } from '../testing/cache-model.js'
import { RowCacheBudget } from './row-cache-budget.js'

it.each(Array.from({ length: 40 }, (_, seed) => seed))('reads agree with a plain map, seed %i', async (seed) => {
  const random = new SeededRandom(seed)
  const anyOf = <T>(...items: T[]): T => items[random.below(items.length)]!
  const rowCacheBudget = new RowCacheBudget(anyOf(6_000, 20_000, 1 << 20))
  const memory = anyOf<Partial<StateStoreOptions>>({ rowCacheBudget }, { memoryBytesMax: 2 * rowCacheBudget.bytesMax })
  const model = await new Model(anyOf(0, 1)).open(memory)
  const anyKey = () => keyOf(random.below(KEYS))
  const { store, clock, engine } = model
  const reads: Promise<[string, string]>[] = []
  const readDelayMs = anyOf(0, 3)
  engine.readDelayMs = () => random.below(readDelayMs + 1)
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
      reads.push(model.scan(plan), model.get(anyKey(), plan.at), model.get(keyOf(random.below(8)), plan.at))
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
  for (const [found, expected] of await clock.run(Promise.all(reads))) expect(found).toBe(expected)
  expect(model.hits).toBeGreaterThan(10)
  await clock.run(store.close())
  expect([engine.openSnapshots, engine.blockingReads, rowCacheBudget.bytes]).toEqual([0, 0, 0])
})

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

  it('in the background neither fills nor reads the cache', async () => {
    const model = await withRows()
    for (const plan of [{ isBackground: true }, {}, { isBackground: true }]) expect(await model.read(plan)).toBe(false)
  })

  it('that is long leaves nothing in the cache', async () => {
    const model = await withRows(300)
    const { rowCacheBytes } = model.store
    await model.read({ limit: 300 })
    expect(model.store.rowCacheBytes).toBe(rowCacheBytes)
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
      await withRows(100, { rowCacheBudget, memoryBytesMax: 0 }, VALUE),
      await withRows(100, { rowCacheBudget, memoryBytesMax: 0 }, VALUE),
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

  it('is there at once although gets have filled the budget', async () => {
    const model = await withRows(400, { rowCacheBudget: new RowCacheBudget(300_000) }, VALUE)
    for (let n = 0; n < 400; n++) await model.isHit(keyOf(n))
    for (let round = 0; round < 2; round++) await readAll(model, 100)
    expect(await readAll(model, 100)).toBe(1)
  })

  it('yields to unflushed writes', async () => {
    const model = await withRows(100, { memoryBytesMax: 300_000 }, VALUE)
    await readAll(model, 100)
    expect(model.store.rowCacheBytes).toBeGreaterThan(100_000)
    while (!model.store.flusher.isFull) model.write(keyOf(999), VALUE)
    expect(model.store.rowCacheBytes).toBe(0)
  })
})
