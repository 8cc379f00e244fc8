import { Buffer } from 'node:buffer'
import { type Key, MemoryBudget, silentLogger } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { type Descriptor, MvccWrite, SafePoint } from '@cordillera/ranges'
import { expect, it, vi } from 'vitest'
import { OverlayDisk } from '../disk/overlay-disk.js'
import { dataKey } from './engine/engine-keys.js'
import { MemoryEngine } from './engine/memory-engine.js'
import { RowCacheBudget } from './row-cache/row-cache-budget.js'
import { StateStore } from './state-store.js'

const descriptor: Descriptor = {
  rangeId: 2,
  start: 'a',
  end: null,
  epoch: { version: 1, confVersion: 1 },
  replicas: [],
}

/** A slow engine that has `a`, `b` and `c` at version 10. */
async function open() {
  const clock = new ManualClock()
  const engine = new MemoryEngine({ clock, writeDelayMs: 5 })
  // Without memory for memtables, only reads fill this cache.
  const rowCacheBudget = new RowCacheBudget(32 << 10)
  const memory = { memoryBytesMax: 0, rowCacheBudget, budget: new MemoryBudget(clock, 48 << 20) }
  const store = await clock.run(
    StateStore.open({ engine, disk: new OverlayDisk(), clock, logger: silentLogger, ...memory }),
  )
  await clock.run(store.replicaRecords.create([{ replicaId: 1, descriptor, applied: { index: 0, term: 0 } }]))
  const replica = store.replicas.get(1)!
  const write = (keys: readonly Key[], version: number, ttlMs?: number) => {
    const writes = keys.map((key) => MvccWrite.of(key, version, Buffer.from('value'), ttlMs))
    store.apply(replica, replica.appliedIndex + 1, 1, writes)
    return store.flush()
  }
  const versionOf = async (read: ReturnType<StateStore['read']>) => (await clock.run(Promise.resolve(read)))?.version
  await clock.run(write(['a', 'b', 'c'], 10))
  engine.isSlow = true
  return { clock, engine, store, replica, write, versionOf }
}

it('serves a hot key from memory, until a flush replaces it', async () => {
  const { clock, store, write, versionOf } = await open()
  expect(await versionOf(store.read('a'))).toBe(10)
  for (let i = 0; i < 1_000; i++) {
    await versionOf(store.read(`cold${i}`))
    expect(store.read('a')).toMatchObject({ version: 10 })
  }
  expect(store.read('cold100')).toBeInstanceOf(Promise)
  await clock.run(write(['a'], 20))
  expect(await versionOf(store.read('a'))).toBe(20)
})

it('answers as of the call, although the history and the replica are deleted meanwhile', async () => {
  const { clock, engine, store, replica, write, versionOf } = await open()
  await clock.run(write(['a'], 20))
  engine.readDelayMs = () => 1_000
  const [newest, older] = [store.read('a'), store.getAt('a', 15)]
  store.advanceSafePoint(SafePoint.of(30))
  await clock.run(write(['a'], 30))
  await clock.run(store.replicaRecords.remove(replica))
  expect(clock.now()).toBeLessThan(1_000)
  expect([await versionOf(newest), await versionOf(older)]).toEqual([20, 10])
  expect(await versionOf(store.read('a'))).toBeUndefined()
})

it('finds the history of an unfinished batch after the read that makes the engine slow', async () => {
  const { clock, engine, store, write, versionOf } = await open()
  const get = engine.get.bind(engine)
  const before = Buffer.from(get(dataKey('a'))!)
  void write(['a'], 20)
  while (before.equals(get(dataKey('a'))!)) await clock.next()
  engine.isSlow = false
  engine.get = (key) => {
    engine.isSlow = true
    return get(key)
  }
  expect(await versionOf(store.getAt('a', 15))).toBe(10)
})

it('flushes old versions without blocking, and loses only the damaged one', async () => {
  const { clock, engine, store, write, versionOf } = await open()
  engine.failReads((key) => (key === dataKey('b') ? new Error('Corruption') : undefined))
  await clock.run(write(['a', 'b', 'c'], 20))
  engine.failReads(undefined)
  for (const key of ['a', 'c']) expect(await versionOf(store.getAt(key, 15))).toBe(10)
  await expect(versionOf(store.getAt('b', 15))).rejects.toMatchObject({ code: 'STATE_DAMAGED' })
  expect(engine.blockingReads).toBe(0)
})

it.each(Object.entries({ TypeError, RangeError, ReferenceError }))('a %s is no sign of damage', async (_, Fault) => {
  const { engine, store, versionOf } = await open()
  engine.failReads(() => new Fault('a bug'))
  await expect(versionOf(store.read('a'))).rejects.toBeInstanceOf(Fault)
  expect(() => store.get('a')).toThrow(Fault)
})

it('finds expired keys without blocking', async () => {
  const { clock, engine, store, write } = await open()
  await clock.run(write(['a', 'b'], 20, 1))
  await clock.run(write(['b'], 30))
  expect((await clock.run(store.expiries.expiredKeys(5_000))).keys).toEqual(['a'])
  expect(engine.blockingReads).toBe(0)
})

it('finishes its reads and frees their snapshot before it closes', async () => {
  const { clock, engine, store } = await open()
  engine.readDelayMs = () => 1_000
  const read = store.read('a')
  await clock.run(store.close())
  expect([(await read)?.version, engine.openSnapshots]).toEqual([10, 0])
})

it('opens only a few iterators at once, and a scan that waits still answers as of its call', async () => {
  const { clock, engine, store, write } = await open()
  engine.readDelayMs = () => 1_000
  const snapshot = engine.snapshot.bind(engine)
  let iterators = 0
  const spy = vi.spyOn(engine, 'snapshot').mockImplementation(() => {
    const taken = snapshot()
    const iterate: typeof taken.iterate = (span) => {
      iterators++
      return taken.iterate(span)
    }
    return { ...taken, iterate }
  })
  const plan = { start: 'a', end: 'b', reverse: false, limit: 1, bytesMax: 100, values: true, at: 0 }
  const scans = Array.from({ length: 30 }, () => store.scan(plan))
  expect(iterators).toBe(8)
  spy.mockRestore()
  await clock.run(write(['a'], 20))
  const pages = await clock.run(Promise.all(scans))
  expect(pages.map(({ entries }) => entries[0]?.version)).toEqual(new Array(30).fill(10))
})

it('reads few more rows than the byte limit of a page allows', async () => {
  const { clock, engine, store, write } = await open()
  const keys = Array.from({ length: 1_000 }, (_, i) => `d${i}`.padEnd(195, '.'))
  await clock.run(write(keys, 20))
  const snapshot = engine.snapshot()
  const iterator = snapshot.iterate({ start: dataKey('d'), end: null, reverse: false })
  const next = vi.spyOn(iterator, 'next')
  vi.spyOn(engine, 'snapshot').mockReturnValueOnce({ ...snapshot, iterate: () => iterator })
  const plan = { start: 'd', end: null, reverse: false, limit: 1_000, bytesMax: 10_000, values: true, at: 0 }
  const { entries, more } = await clock.run(store.scan(plan))
  expect([entries.length, more]).toEqual([50, true])
  expect(next.mock.calls.reduce((sum, [count]) => sum + count, 0)).toBeLessThan(60)
})
