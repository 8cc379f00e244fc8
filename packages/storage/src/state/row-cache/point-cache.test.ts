import { Buffer } from 'node:buffer'
import { SeededRandom } from '@cordillera/base'
import { describe, expect, it } from 'vitest'
import { keyOf, withRows } from '../testing/cache-model.js'
import { PointCache } from './point-cache.js'
import { RowCacheBudget } from './row-cache-budget.js'

const VALUE = 'x'.repeat(1_000)
/** A flush adds no rows of its own to this cache. */
const onlyReadRows = () => ({ memoryBytesMax: 0, rowCacheBudget: new RowCacheBudget(1 << 20) })

it.each([4_000, 30_000, 1 << 24])('agrees with a plain map within %i bytes, although hashes collide', (bytesMax) => {
  const random = new SeededRandom(bytesMax)
  const budget = new RowCacheBudget(bytesMax)
  const hashOf = (key: string) => Math.imul(Number.parseInt(key, 10) >> 1, 0x9e3779b1) >> 12
  const cache = new PointCache(budget, 0, hashOf)
  const twin = new Map<number, { key: string; row: ReturnType<PointCache['find']> }>()
  for (let version = 1; version < 30_000; version++) {
    const key = `${random.below(2_000)}${'\xe9'.repeat(random.below(2))}`
    const hash = hashOf(key)
    const found = cache.find(key, hash)
    const expected = twin.get(hash)?.key === key ? twin.get(hash)!.row : 'uncached'
    const mayBeEvicted = found === 'uncached' && bytesMax < 1 << 24
    if (!mayBeEvicted && JSON.stringify(found) !== JSON.stringify(expected)) expect(found).toEqual(expected)
    // The index grows and shrinks with these phases.
    if (random.below(10) < (version % 10_000 < 4_000 ? 1 : 9)) {
      cache.onWritten([hash])
      twin.delete(hash)
    } else {
      const value = Buffer.alloc(random.below(300), version)
      const row = [undefined, { version, value }, { version, value, expiresAt: 2 ** 52 }][random.below(3)]
      cache.put(key, hash, row)
      twin.set(hash, { key, row })
    }
    if (budget.bytes > bytesMax) expect.fail('the cache exceeds its limit')
  }
  cache.close()
  cache.put('1', 1, undefined)
  expect(budget.bytes).toBe(0)
})

it('keeps a large value without a copy, unless that would hold much other memory', () => {
  const budget = new RowCacheBudget(1 << 24)
  const cache = new PointCache(budget, 0, Number)
  const source = Buffer.alloc(100_000, 'abc')
  const values = [source.subarray(9), source.subarray(50_000)]
  const found = values.map((value, hash) => {
    cache.put(`${hash}`, hash, { version: 1, value })
    return (cache.find(`${hash}`, hash) as { value: Uint8Array }).value
  })
  expect(found.map((value, i) => values[i]!.equals(value))).toEqual([true, true])
  expect(found.map(({ buffer }) => buffer === source.buffer)).toEqual([true, false])
  expect(budget.bytes).toBeGreaterThan(150_000)
  cache.onWritten([0, 1])
  expect([cache.find('0', 0), budget.bytes]).toEqual(['uncached', 0])
})

describe('a get', () => {
  it.each([keyOf(3), 'absent'])('of %j reads the engine once, also for a snapshot and its commit', async (key) => {
    const model = await withRows(10, onlyReadRows())
    const hits = [await model.isHit(key, model.version), await model.isHit(key), await model.isHit(key, model.version)]
    expect(hits).toEqual([false, true, true])
  })

  it.each(['new', undefined, VALUE.repeat(30)])('stays a hit after a flush (%#)', async (value) => {
    const model = await withRows(10, onlyReadRows())
    await model.isHit(keyOf(3))
    model.write(keyOf(3), value)
    await model.flush()
    expect(await model.isHit(keyOf(3))).toBe(true)
  })

  it('finds a value that has become too large for the cache', async () => {
    const model = await withRows()
    model.write(keyOf(3), 'x'.repeat(5 << 20))
    await model.flush()
    expect(model.store.get(keyOf(3))?.value.length).toBe(5 << 20)
    expect(model.store.rowCacheBytes).toBeLessThan(100_000)
  })

  it('that is slow caches nothing if a flush has overtaken it', async () => {
    const model = await withRows(10, onlyReadRows())
    model.engine.isSlow = true
    model.engine.readDelayMs = () => 1_000
    const read = model.get(keyOf(3))
    model.write(keyOf(3), 'new')
    await model.flush()
    const [found, expected] = await model.clock.run(read)
    expect(found).toBe(expected)
    expect([await model.isHit(keyOf(3)), await model.isHit(keyOf(3))]).toEqual([false, true])
  })

  it('may wait for a slow engine only if its key is not in memory', async () => {
    const model = await withRows(10, onlyReadRows())
    const before = model.version
    await model.isHit(keyOf(1))
    model.write(keyOf(2), 'new')
    const waiting = (at: number) => [1, 2, 3].filter((n) => model.store.mayWaitFor(keyOf(n), at))
    expect(waiting(0)).toEqual([])
    model.engine.isSlow = true
    expect([waiting(0), waiting(before)]).toEqual([[3], [2, 3]])
  })

  it('that fails leaves nothing in the cache', async () => {
    const model = await withRows(10, onlyReadRows())
    model.engine.failReads(() => new Error('a bad sector'))
    expect(() => model.store.get(keyOf(3))).toThrow('a bad sector')
    model.engine.failReads(undefined)
    expect(await model.isHit(keyOf(3))).toBe(false)
  })
})

describe('the memory of rows', () => {
  it('stays small while a few keys are written again and again', async () => {
    const model = await withRows(20, {}, VALUE)
    for (let round = 0; round < 100; round++) {
      for (let n = 0; n < 10; n++) model.write(keyOf(n), VALUE)
      await model.flush()
    }
    expect(model.store.rowCacheBytes).toBeLessThan(150_000)
    expect([await model.isHit(keyOf(0)), await model.isHit(keyOf(19))]).toEqual([true, true])
  })

  it('grows beyond half of the memtables only by reads', async () => {
    const model = await withRows(900, { ...onlyReadRows(), memoryBytesMax: 200_000 }, VALUE)
    expect(model.store.rowCacheBytes).toBeLessThan(200_000)
    for (let n = 0; n < 900; n++) await model.isHit(keyOf(n))
    expect(model.store.rowCacheBytes).toBeGreaterThan(900_000)
  })

  it('holds a key without a value only after a get', async () => {
    const model = await withRows(10, {}, '')
    expect(model.store.rowCacheBytes).toBe(0)
    expect([await model.isHit(keyOf(3)), await model.isHit(keyOf(3))]).toEqual([false, true])
  })

  it('is not taken from unflushed writes', async () => {
    const model = await withRows(100, { memoryBytesMax: 300_000 }, VALUE)
    while (!model.store.flusher.isFull) model.write(keyOf(999), VALUE)
    await model.isHit(keyOf(3))
    expect(model.store.rowCacheBytes).toBe(0)
  })
})
