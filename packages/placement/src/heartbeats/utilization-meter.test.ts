import { sleep } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { expect, it } from 'vitest'
import { UtilizationMeter } from './utilization-meter.js'

interface Second {
  readonly cpu?: number
  readonly isLinkQueued?: boolean
  /** The log syncs all the time, and each sync takes this long. */
  readonly syncMs?: number
  readonly writtenBytes?: number
  readonly readBytes?: number
  readonly copiedBytes?: number
}

/** The node's quickest sync has taken 1 ms. */
function startMeter() {
  const clock = new ManualClock()
  const totals = { busyMs: 0, copiedBytes: 0 }
  const meter = new UtilizationMeter({ clock, busyMs: () => totals.busyMs })
  meter.onSync(1, 0)
  const pass = async (seconds: number, second: Second): Promise<void> => {
    const { cpu = 0.1, isLinkQueued = false, syncMs = 1, writtenBytes = 0, readBytes = 0, copiedBytes = 0 } = second
    for (let i = 0; i < seconds; i++) {
      await clock.run(sleep(clock, 1_000))
      for (let ms = 0; ms < 1_000; ms += syncMs) meter.onSync(syncMs, (writtenBytes * syncMs) / 1_000)
      totals.busyMs += 1_000 * cpu
      totals.copiedBytes += copiedBytes
      meter.onSecond({ isLinkQueued, readBytesPerSec: readBytes, copiedBytes: totals.copiedBytes })
    }
  }
  return { meter, pass }
}

it.each<[string, Second, string[]]>([
  ['a queue on a link of 8 Mbit/s', { isLinkQueued: true, readBytes: 1e6 }, ['link']],
  ['a queue on a link of 10 Gbit/s', { isLinkQueued: true, writtenBytes: 6e8 }, ['link']],
  ['slow syncs', { syncMs: 50, writtenBytes: 1e8 }, ['disk']],
  ['a log that syncs all the time, but quickly', { syncMs: 4, writtenBytes: 1e7 }, []],
  [
    'a busy event loop, which delays pings and syncs',
    { cpu: 1, isLinkQueued: true, syncMs: 50, writtenBytes: 1e7 },
    ['cpu'],
  ],
  ['delays without traffic', { isLinkQueued: true, syncMs: 50, writtenBytes: 1e3 }, []],
  ['queues of Raft snapshots', { isLinkQueued: true, syncMs: 50, writtenBytes: 1e5, copiedBytes: 1e6 }, []],
])('judges %s', async (_, second, bottlenecks) => {
  const { meter, pass } = startMeter()
  await pass(40, second)
  expect(meter.bottlenecks).toEqual(bottlenecks)
})

it('a resource that is full for 25 seconds is not yet a bottleneck', async () => {
  const { meter, pass } = startMeter()
  await pass(25, { cpu: 1 })
  await pass(25, { isLinkQueued: true, readBytes: 1e6 })
  expect(meter.bottlenecks).toEqual([])
})

it.each([1e5, 1e8])('one lucky sync does not make a steady disk full at %i bytes a second', async (writtenBytes) => {
  const { meter, pass } = startMeter()
  await pass(60, { syncMs: 10, writtenBytes: 1e5 })
  await pass(60, { syncMs: 10, writtenBytes })
  meter.onSync(0.5, 512)
  await pass(10, { syncMs: 10, writtenBytes })
  expect(meter.utilization.disk).toBeLessThan(0.01)
})

it('a disk that has become slower for good soon stops counting as full', async () => {
  const { meter, pass } = startMeter()
  await pass(600, { syncMs: 0.5, writtenBytes: 1e6 })
  await pass(35, { syncMs: 20, writtenBytes: 1e6 })
  expect(meter.utilization.disk).toBeLessThan(0.2)
})

it.each([1e6, 1e8])('a disk that is saturated at %i bytes a second stays full for hours', async (writtenBytes) => {
  const { meter, pass } = startMeter()
  await pass(3 * 3_600, { syncMs: 100, writtenBytes })
  expect(meter.utilization.disk).toBeGreaterThan(0.99)
})
