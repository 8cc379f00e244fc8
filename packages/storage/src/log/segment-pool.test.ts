import { silentLogger } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { expect, it } from 'vitest'
import { MemoryDisk } from '../disk/memory-disk.js'
import { DiskResourceWaiter } from './disk-resource-waiter.js'
import { SegmentPool } from './segment-pool.js'

it('clears the space shortage when the next segment is a recycled file', async () => {
  const clock = new ManualClock()
  const disk = new MemoryDisk({ clock })
  const failures: unknown[] = []
  const wait = new DiskResourceWaiter({ clock, logger: silentLogger })
  const pool = new SegmentPool({
    disk,
    wait,
    clock,
    logger: silentLogger,
    segmentBytes: 16 << 10,
    zeroChunkBytes: 4 << 10,
    sparesMax: 2,
    freeBytesMin: () => 0,
    onFailure: (error) => failures.push(error),
  })
  pool.prepare(1)
  await clock.drain(40)
  const first = await clock.run(pool.take(1))
  disk.capacityBytes = disk.usedBytes + (6 << 10)
  pool.prepare(2)
  await clock.drain(10)
  expect(pool.spaceShort).toBe(true)
  // The log cannot wait, so it takes the partly zeroed file.
  await clock.run(pool.take(2))
  expect(pool.spaceShort).toBe(true)
  disk.capacityBytes = Number.POSITIVE_INFINITY
  pool.offer(first)
  pool.prepare(3)
  await clock.drain(10)
  expect([pool.recycled, pool.isReady(3), pool.spaceShort]).toEqual([1, true, false])
  await clock.run(pool.close())
  expect(failures).toEqual([])
})

it('waits for a free descriptor, even when the log needs the segment at once', async () => {
  const clock = new ManualClock()
  const disk = new MemoryDisk({ clock })
  const failures: unknown[] = []
  const wait = new DiskResourceWaiter({ clock, logger: silentLogger })
  const pool = new SegmentPool({
    disk,
    wait,
    clock,
    logger: silentLogger,
    segmentBytes: 16 << 10,
    zeroChunkBytes: 4 << 10,
    sparesMax: 2,
    freeBytesMin: () => 0,
    onFailure: (error) => failures.push(error),
  })
  wait.allow(true)
  disk.fail({ operation: 'open', code: 'EMFILE', times: 2 })
  disk.fail({ operation: 'syncDirectory', code: 'EMFILE' })
  const taken = pool.take(1)
  await clock.drain(5)
  expect(wait.lacking).toBe('descriptors')
  expect((await clock.run(taken)).slot).toBe(1)
  expect(wait.lacking).toBeUndefined()
  await clock.run(pool.close())
  expect(failures).toEqual([])
})

it('respects the disk reserve, and hands out a partly zeroed file on demand', async () => {
  const clock = new ManualClock()
  const disk = new MemoryDisk({ clock, capacityBytes: 30 << 10 })
  const wait = new DiskResourceWaiter({ clock, logger: silentLogger })
  const pool = new SegmentPool({
    disk,
    wait,
    clock,
    logger: silentLogger,
    segmentBytes: 16 << 10,
    zeroChunkBytes: 4 << 10,
    sparesMax: 1,
    freeBytesMin: () => 20 << 10,
    onFailure: (error) => expect.fail(String(error)),
  })
  pool.prepare(1)
  await clock.drain(40)
  expect([disk.usedBytes, pool.unpreparedBytes, pool.spaceShort]).toEqual([12 << 10, 4 << 10, false])
  const segment = await clock.run(pool.take(1))
  expect([segment.allocatedBytes, pool.unpreparedBytes]).toEqual([12 << 10, 0])
  disk.capacityBytes = 100 << 10
  pool.prepare(2)
  await clock.drain(40)
  expect(pool.isReady(2)).toBe(true)
  await clock.run(pool.close())
})

it('zeroes in small writes, and stops between two of them when the log needs the file', async () => {
  const clock = new ManualClock()
  const disk = new MemoryDisk({ clock })
  const wait = new DiskResourceWaiter({ clock, logger: silentLogger })
  const pool = new SegmentPool({
    disk,
    wait,
    clock,
    logger: silentLogger,
    segmentBytes: 2 << 20,
    zeroChunkBytes: 1 << 20,
    sparesMax: 1,
    freeBytesMin: () => 0,
    onFailure: (error) => expect.fail(String(error)),
  })
  pool.prepare(1)
  while (disk.usedBytes === 0) await clock.drain(1)
  const { allocatedBytes } = await clock.run(pool.take(1))
  expect(allocatedBytes).toBeLessThan(1 << 20)
  expect(allocatedBytes).toBe(disk.usedBytes)
  await clock.run(pool.close())
})

it('settles for a smaller segment if the disk has no room for a grown one', async () => {
  const clock = new ManualClock()
  const disk = new MemoryDisk({ clock, capacityBytes: 32 << 10 })
  const wait = new DiskResourceWaiter({ clock, logger: silentLogger })
  const pool = new SegmentPool({
    disk,
    wait,
    clock,
    logger: silentLogger,
    segmentBytes: 64 << 10,
    smallSegmentBytes: 8 << 10,
    zeroChunkBytes: 4 << 10,
    sparesMax: 1,
    freeBytesMin: () => 21 << 10,
    onFailure: (error) => expect.fail(String(error)),
  })
  pool.growTo(64 << 10)
  pool.prepare(1)
  await clock.drain(40)
  expect([pool.isReady(1), pool.spareBytes]).toEqual([true, 12 << 10])
  await clock.run(pool.close())
})
