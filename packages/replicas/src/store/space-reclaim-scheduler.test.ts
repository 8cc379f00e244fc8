import { BackgroundTimeBudget, silentLogger, sleep } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import type { StateStore } from '@cordillera/storage'
import { expect, it } from 'vitest'
import { SpaceReclaimScheduler } from './space-reclaim-scheduler.js'

const MIB = 1 << 20

class ReclaimerFixture {
  readonly clock = new ManualClock()
  readonly storeMonitor = { isCramped: false, canFlush: true, freeBytes: 100 * MIB, isRoomWanted: false }
  readonly jobs: string[] = []
  /** Steps that the next plan will find. */
  unplanned = 0
  planned = 0
  historyPages = 0
  historyBytes = 0
  compactionMs = 0
  readonly flusher = { hasUnflushedDeletes: false }
  readonly garbageCollector = {
    compactionBytes: 50 * MIB,
    holdsHistory: false,
    compactions: {
      hasSteps: false,
      isPlanDue: (isShort: boolean, isCoolingDown: boolean) => this.unplanned > 0 && (isShort || !isCoolingDown),
      takeStep: () => {
        this.garbageCollector.compactions.hasSteps = --this.planned > 0
        return {}
      },
    },
    planCompactions: async () => {
      this.jobs.push('plan')
      this.planned += this.unplanned
      this.unplanned = 0
      this.garbageCollector.compactions.hasSteps = true
    },
    compactStep: async () => {
      this.jobs.push('compact')
      if (this.compactionMs > 0) await sleep(this.clock, this.compactionMs)
    },
    collectHistory: async () => {
      this.jobs.push('sweep')
      return --this.historyPages > 0
    },
  }
  readonly stateStore = {
    background: new BackgroundTimeBudget(this.clock),
    flusher: this.flusher,
    garbageCollector: this.garbageCollector,
    flush: async (waitMsMax: number) => {
      this.jobs.push(`flush ${waitMsMax}`)
      this.flusher.hasUnflushedDeletes = false
    },
    sizes: { diskBytes: async () => ({ history: this.historyBytes }) },
  }
  readonly reclaimer = new SpaceReclaimScheduler({
    clock: this.clock,
    logger: silentLogger,
    stateStore: this.stateStore as unknown as StateStore,
    storeMonitor: this.storeMonitor,
    onFatal: (error) => expect.fail(String(error)),
  })

  /** Returns the jobs that begin meanwhile. */
  async run(seconds = 10): Promise<string[]> {
    for (let tick = 0; tick < 10 * seconds; tick++) {
      this.reclaimer.onTick()
      await this.clock.run(sleep(this.clock, 100))
    }
    return this.jobs.splice(0)
  }
}

it('compacts while space is ample, and pauses between two compaction plans', async () => {
  const w = new ReclaimerFixture()
  expect(await w.run()).toEqual([])
  w.unplanned = 2
  expect(await w.run()).toEqual(['plan', 'compact', 'compact'])
  w.unplanned = 1
  expect(await w.run(4)).toEqual([])
  expect(await w.run(2)).toEqual(['plan', 'compact'])
})

it('takes an eighth of the time, and more while space is short', async () => {
  const w = new ReclaimerFixture()
  w.unplanned = 100
  w.compactionMs = 500
  expect(await w.run()).toEqual(['plan', 'compact', 'compact', 'compact'])
  await w.run()
  w.storeMonitor.isCramped = true
  expect((await w.run()).length).toBeGreaterThanOrEqual(8)
})

it('flushes deletes early only while space is short, and waits for the safe point', async () => {
  const w = new ReclaimerFixture()
  w.flusher.hasUnflushedDeletes = true
  expect(await w.run()).toEqual([])
  w.storeMonitor.isCramped = true
  expect(await w.run()).toEqual(['flush 120000'])
})

it('waits while a compaction would not fit, and while nothing may be flushed', async () => {
  const w = new ReclaimerFixture()
  w.storeMonitor.isCramped = true
  w.storeMonitor.freeBytes = 49 * MIB
  await w.run()
  // Without garbage, removing the ballast would not help.
  expect(w.storeMonitor.isRoomWanted).toBe(false)
  w.unplanned = 1
  expect([await w.run(), w.storeMonitor.isRoomWanted]).toEqual([['plan'], true])
  w.storeMonitor.freeBytes = 100 * MIB
  w.storeMonitor.canFlush = false
  w.flusher.hasUnflushedDeletes = true
  w.garbageCollector.holdsHistory = true
  expect([await w.run(), w.storeMonitor.isRoomWanted]).toEqual([[], true])
  w.storeMonitor.canFlush = true
  expect(new Set(await w.run())).toEqual(new Set(['flush 120000', 'compact', 'sweep']))
  expect(w.storeMonitor.isRoomWanted).toBe(false)
})

it('sweeps the history of a store that does not flush, in turns with compactions', async () => {
  const w = new ReclaimerFixture()
  w.garbageCollector.holdsHistory = true
  w.historyPages = 3
  w.unplanned = 2
  expect(await w.run()).toEqual(['plan', 'compact', 'sweep', 'compact', 'sweep', 'sweep'])
  // A snapshot still needs some of it.
  expect(await w.run()).toEqual(['sweep'])
  w.garbageCollector.holdsHistory = false
  expect([...(await w.run()), ...(await w.run())]).toEqual([])
})

it('asks for the ballast if only the history can be freed, unless that is small', async () => {
  const w = new ReclaimerFixture()
  w.storeMonitor.isCramped = true
  w.storeMonitor.freeBytes = 49 * MIB
  w.garbageCollector.holdsHistory = true
  w.historyBytes = 10_000
  expect([await w.run(), w.storeMonitor.isRoomWanted]).toEqual([[], false])
  w.historyBytes = 100 * MIB
  expect([await w.run(), w.storeMonitor.isRoomWanted]).toEqual([[], true])
  w.storeMonitor.freeBytes = 100 * MIB
  expect([await w.run(), w.storeMonitor.isRoomWanted]).toEqual([expect.arrayContaining(['sweep']), false])
})

it('asks for the ballast if another program fills the disk while a flush is waiting', () => {
  const { storeMonitor, flusher, reclaimer, jobs } = new ReclaimerFixture()
  storeMonitor.isCramped = true
  flusher.hasUnflushedDeletes = true
  reclaimer.onTick()
  reclaimer.onTick()
  expect([jobs.length, storeMonitor.isRoomWanted]).toEqual([1, false])
  storeMonitor.freeBytes = 0
  reclaimer.onTick()
  expect(storeMonitor.isRoomWanted).toBe(true)
})
