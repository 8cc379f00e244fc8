import { ManualClock, silentLogger } from '@cordillera/base'
import { expect, it } from 'vitest'
import { MemoryDisk } from './memory-disk.js'
import { SegmentShelf } from './segment-pool.js'

it('clears the space shortage when the next segment is a recycled file', async () => {
  const clock = new ManualClock()
  const disk = new MemoryDisk({ clock })
  const failures: unknown[] = []
  const shelf = new SegmentShelf({
    ...{
      disk,
      clock,
      logger: silentLogger,
      segmentBytes: 16 << 10,
      zeroChunkBytes: 4 << 10,
      sparesMax: 2,
      freeBytesMin: () => 0,
    },
    onFailure: (error) => failures.push(error),
  })
  shelf.prepare(1)
  await clock.drain(40)
  const first = await clock.run(shelf.take(1))
  disk.capacityBytes = disk.usedBytes + (6 << 10)
  shelf.prepare(2)
  await clock.drain(10)
  expect(shelf.spaceShort).toBe(true)
  // The log cannot wait, so it takes the partly zeroed file.
  await clock.run(shelf.take(2))
  expect(shelf.spaceShort).toBe(true)
  disk.capacityBytes = Number.POSITIVE_INFINITY
  shelf.offer(first)
  shelf.prepare(3)
  await clock.drain(10)
  expect([shelf.recycled, shelf.isReady(3), shelf.spaceShort]).toEqual([1, true, false])
  await clock.run(shelf.close())
  expect(failures).toEqual([])
})

it('waits for a free descriptor, even when the log needs the segment at once', async () => {
  const clock = new ManualClock()
  const disk = new MemoryDisk({ clock })
  const failures: unknown[] = []
  const shelf = new SegmentShelf({
    ...{ disk, clock, logger: silentLogger, segmentBytes: 16 << 10, zeroChunkBytes: 4 << 10, sparesMax: 2 },
    freeBytesMin: () => 0,
    onFailure: (error) => failures.push(error),
  })
  disk.fail({ operation: 'open', code: 'EMFILE', times: 2 })
  disk.fail({ operation: 'syncDirectory', code: 'EMFILE' })
  const taken = shelf.take(1)
  await clock.drain(5)
  expect(shelf.descriptorsShort).toBe(true)
  expect((await clock.run(taken)).slot).toBe(1)
  expect(shelf.descriptorsShort).toBe(false)
  await clock.run(shelf.close())
  expect(failures).toEqual([])
})

it('respects the disk reserve, and hands out a partly zeroed file on demand', async () => {
  const clock = new ManualClock()
  const disk = new MemoryDisk({ clock, capacityBytes: 30 << 10 })
  const shelf = new SegmentShelf({
    ...{ disk, clock, logger: silentLogger, segmentBytes: 16 << 10, zeroChunkBytes: 4 << 10, sparesMax: 1 },
    freeBytesMin: () => 20 << 10,
    onFailure: (error) => expect.fail(String(error)),
  })
  shelf.prepare(1)
  await clock.drain(40)
  expect([disk.usedBytes, shelf.unpreparedBytes, shelf.spaceShort]).toEqual([12 << 10, 4 << 10, false])
  const segment = await clock.run(shelf.take(1))
  expect([segment.allocatedBytes, shelf.unpreparedBytes]).toEqual([12 << 10, 0])
  disk.capacityBytes = 100 << 10
  shelf.prepare(2)
  await clock.drain(40)
  expect(shelf.isReady(2)).toBe(true)
  await clock.run(shelf.close())
})
