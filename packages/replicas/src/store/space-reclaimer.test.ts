import { ManualClock, silentLogger } from '@cordillera/base'
import type { Span } from '@cordillera/ranges'
import { expect, it } from 'vitest'
import type { Replica } from '../replica.js'
import { SpaceReclaimer } from './space-reclaimer.js'

const MIB = 1 << 20

class World {
  readonly clock = new ManualClock()
  readonly compacted: string[] = []
  readonly stores = { isShort: false, canFlush: true, freeBytes: 100 * MIB, isRoomWanted: false }
  readonly patience: (number | undefined)[] = []
  sizeBytes = 40 * MIB
  holdsHistory = false
  compactionBytes = 50 * MIB
  readonly ranges = ['a', 'b', 'c', 'd'].map((start, i) => ({
    replicaId: i,
    descriptor: { start, end: start === 'd' ? null : 'bcd'[i]! },
    state: { deletes: 0 },
  }))
  readonly reclaimer: SpaceReclaimer

  constructor() {
    const world = this
    const state = {
      flush: async (patienceMs?: number) => {
        world.patience.push(patienceMs)
        return new Map()
      },
      approximateBytes: async () => world.sizeBytes,
      compactFlushed: async ({ start, end }: Span) => void world.compacted.push(`${start}-${end ?? ''}`),
      get holdsHistory() {
        return world.holdsHistory
      },
      get compactionBytes() {
        return world.compactionBytes
      },
    }
    const onFatal = (error: unknown): void => expect.fail(String(error))
    const byRange = new Map(this.ranges.map((range, i) => [i, range as unknown as Replica]))
    const { clock, stores } = this
    this.reclaimer = new SpaceReclaimer({ clock, logger: silentLogger, state, stores, onFatal }, byRange)
  }

  /** The spans that are compacted in ten seconds. */
  async run(): Promise<string[]> {
    this.compacted.length = 0
    for (let tick = 0; tick < 100; tick++) {
      this.clock.after(100, () => this.reclaimer.onTick())
      await this.clock.next()
    }
    return [...this.compacted]
  }
}

it('compacts every range once when space runs low, small neighbours together', async () => {
  const w = new World()
  expect(await w.run()).toEqual([])
  w.stores.isShort = true
  expect(await w.run()).toEqual(['a-c', 'c-'])
  expect(await w.run()).toEqual([])
  // The flush waits for the safe point, so deleted values are not written again.
  expect(w.patience).toEqual([120_000])
})

it('compacts a range again after deletes, and all ranges when space runs low again', async () => {
  const w = new World()
  w.stores.isShort = true
  await w.run()
  w.ranges[1]!.state.deletes++
  expect(await w.run()).toEqual(['b-c'])
  w.stores.isShort = false
  w.ranges[0]!.state.deletes++
  expect(await w.run()).toEqual([])
  w.stores.isShort = true
  expect(await w.run()).toEqual(['a-c', 'c-'])
})

it('waits while a compaction would not fit, and while nothing may be flushed', async () => {
  const w = new World()
  w.stores.isShort = true
  w.stores.freeBytes = 49 * MIB
  expect(await w.run()).toEqual([])
  w.stores.freeBytes = 100 * MIB
  w.stores.canFlush = false
  expect(await w.run()).toEqual([])
  // Without deletes, removing the ballast would not help.
  expect(w.stores.isRoomWanted).toBe(false)
  w.ranges[2]!.state.deletes++
  expect(await w.run()).toEqual([])
  expect(w.stores.isRoomWanted).toBe(true)
  w.stores.canFlush = true
  expect(await w.run()).toEqual(['a-c', 'c-'])
})

it('retries data that old snapshots still need, less and less often', async () => {
  const w = new World()
  w.holdsHistory = true
  w.stores.isShort = true
  const passes: number[] = []
  for (let i = 0; i < 12; i++) passes.push((await w.run()).filter((span) => span === 'a-c').length)
  expect(passes[0]).toBeGreaterThan(1)
  expect(passes.slice(6).reduce((sum, count) => sum + count)).toBe(1)
  w.holdsHistory = false
  for (let i = 0; i < 7; i++) await w.run()
  expect(await w.run()).toEqual([])
})

it('asks for the ballast if another program fills the disk while a flush is waiting', () => {
  const { stores, reclaimer, patience } = new World()
  stores.isShort = true
  reclaimer.onTick()
  reclaimer.onTick()
  expect([patience.length, stores.isRoomWanted]).toEqual([1, false])
  stores.freeBytes = 0
  reclaimer.onTick()
  expect(stores.isRoomWanted).toBe(true)
})
