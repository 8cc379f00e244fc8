import { setTimeout as sleep } from 'node:timers/promises'
import { SafePoint } from '@cordillera/ranges'
import { expect, it, vi } from 'vitest'
import { simulate } from '../simulate.js'
import { RouterBackedStore } from './router-backed-store.js'

it("a client's slow iterator keeps its snapshot, and holds only its own sublevel", () =>
  simulate({ seeds: '1', faults: [] }, async (sim) => {
    const db = sim.connect()
    const jobs = db.sublevel('jobs')
    const keys = ['a', 'b', 'c']
    const putAll = (value: string) => jobs.batch(keys.map((key) => ({ type: 'put', key, value })))
    await putAll('old')
    const iterator = jobs.iterator()
    for (const key of keys.toReversed()) {
      await putAll('new')
      await sleep(5_000)
      // A seek backwards reads a new page.
      iterator.seek(key)
      expect(await iterator.next()).toEqual([key, 'old'])
    }
    // Stores call this with every safe point that they hear of.
    const max = vi.spyOn(SafePoint.prototype, 'max')
    await sleep(2_000)
    const [safePoint] = max.mock.lastCall!
    max.mockRestore()
    expect(safePoint.at('default\0!jobs!a')).toBeLessThan(safePoint.at('default\0!logs!a'))
    await iterator.close()
  }))

it('a slow clear holds only the keys that it has yet to read', () =>
  simulate({ seeds: '1', faults: [] }, async (sim) => {
    const db = sim.connect()
    const keys = Array.from({ length: 4_100 }, (_, i) => `${i}`.padStart(4, '0'))
    await db.batch(keys.map((key) => ({ type: 'put', key, value: '' })))
    const { restore } = RouterBackedStore.prototype
    const slow = vi.spyOn(RouterBackedStore.prototype, 'restore').mockImplementation(function (
      this: RouterBackedStore,
      ...args
    ) {
      return sleep(4_000).then(() => restore.apply(this, args))
    })
    const max = vi.spyOn(SafePoint.prototype, 'max')
    const clearing = db.clear()
    await sleep(500)
    // The safe point advances only with new timestamps.
    await sim.connect().put('other', '')
    await sleep(3_000)
    const [safePoint] = max.mock.lastCall!
    max.mockRestore()
    await clearing
    slow.mockRestore()
    expect(safePoint.at('default\x004099')).toBeLessThan(safePoint.at('default\x000000'))
    expect(await db.keys().all()).toEqual(['other'])
  }))

it('an iterator that is closed before its end leaves no hold', () =>
  simulate({ seeds: '1', faults: [] }, async (sim) => {
    const db = sim.connect()
    await db.batch(['a', 'b'].map((key) => ({ type: 'put', key, value: 'old' })))
    await db.keys({ limit: 1 }).all()
    await db.transaction((tx) => tx.keys({ limit: 1 }).all())
    await db.put('a', 'new')
    const max = vi.spyOn(SafePoint.prototype, 'max')
    await sleep(5_000)
    const [safePoint] = max.mock.lastCall!
    max.mockRestore()
    expect(safePoint.lowest).toBeGreaterThanOrEqual((await db.getEntry('a'))!.version)
  }))
