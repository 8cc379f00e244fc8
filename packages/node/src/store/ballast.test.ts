import { deflateSync } from 'node:zlib'
import { SeededRandom, silentLogger } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { MemoryDisk } from '@cordillera/storage'
import { expect, it } from 'vitest'
import { Ballast, makeRoomToOpen } from './ballast.js'

const MIB = 1 << 20

let seed = 0

class BallastFixture {
  readonly clock = new ManualClock()
  readonly disk = new MemoryDisk({ clock: this.clock, capacityBytes: 100 * MIB })
  readonly storeMonitor = { freeBytes: 0, isShort: false, isRoomWanted: false, isLogBlocked: false }
  readonly state = { compactionBytes: 7 * MIB }
  volumeBytes = Number.POSITIVE_INFINITY
  readonly ballast = new Ballast({
    disk: this.disk,
    logger: silentLogger,
    random: new SeededRandom(++seed),
    storeMonitor: this.storeMonitor,
    garbageCollector: this.state,
  })

  async measure(level: 'ample' | 'short' | 'wanted', times = 1): Promise<number> {
    for (let i = 0; i < times; i++) {
      this.storeMonitor.freeBytes = await this.disk.freeBytes()
      this.storeMonitor.isShort = level !== 'ample'
      this.storeMonitor.isRoomWanted = level === 'wanted'
      this.ballast.onMeasured(this.volumeBytes)
      await this.clock.drain(20)
    }
    return this.disk.usedBytes / MIB
  }
}

it('grows to what a compaction needs, and only while there is plenty of room', async () => {
  const w = new BallastFixture()
  expect(await w.measure('ample')).toBe(4)
  expect(await w.measure('ample', 10)).toBe(8)
  expect(await w.measure('short', 10)).toBe(8)
  // It stops when only twice its final size is free.
  w.state.compactionBytes = 40 * MIB
  expect(await w.measure('ample', 30)).toBe(20)
})

it('consists of blocks that neither compress nor repeat, even in another store', async () => {
  const blocks: Buffer[] = []
  for (const w of [new BallastFixture(), new BallastFixture()]) {
    w.state.compactionBytes = MIB / 2
    await w.measure('ample', 3)
    const file = await w.clock.run(w.disk.open('reserved-space', { create: false }))
    const bytes = Buffer.alloc(MIB / 2)
    await w.clock.run(file.read(bytes, 0))
    expect(deflateSync(bytes).length).toBeGreaterThanOrEqual(bytes.length)
    for (let at = 0; at < bytes.length; at += 4096) blocks.push(bytes.subarray(at, at + 4096))
  }
  expect(new Set(blocks.map((block) => block.toString('latin1'))).size).toBe(256)
})

it('gives its space to a log that waits for some', async () => {
  const w = new BallastFixture()
  expect(await w.measure('ample', 10)).toBe(8)
  w.storeMonitor.isLogBlocked = true
  expect(await w.measure('short')).toBe(0)
})

it('takes at most a sixteenth of a small volume', async () => {
  const w = new BallastFixture()
  w.volumeBytes = 80 * MIB
  expect(await w.measure('ample', 30)).toBe(5)
})

it('stays small for a small database', async () => {
  const w = new BallastFixture()
  w.state.compactionBytes = 0.6 * MIB
  expect(await w.measure('ample', 10)).toBe(0.75)
})

it('is removed when deletes need the room, and returns later', async () => {
  const w = new BallastFixture()
  await w.measure('ample', 10)
  w.disk.capacityBytes = w.disk.usedBytes + 6 * MIB
  expect(await w.measure('short')).toBe(8)
  expect(await w.measure('wanted')).toBe(0)
  expect(await w.measure('wanted')).toBe(0)
  w.disk.capacityBytes = 100 * MIB
  expect(await w.measure('ample', 10)).toBe(8)
})

it('shrinks to what a much smaller database needs', async () => {
  const w = new BallastFixture()
  await w.measure('ample', 10)
  w.state.compactionBytes = 3 * MIB
  expect(await w.measure('ample', 3)).toBe(8)
  w.state.compactionBytes = 1 * MIB
  expect(await w.measure('ample', 3)).toBe(1)
})

it('is removed if the database has shrunk and room is short', async () => {
  const w = new BallastFixture()
  await w.measure('ample', 10)
  w.state.compactionBytes = 1 * MIB
  expect(await w.measure('short')).toBe(0)
})

it('retries after a failed write', async () => {
  const w = new BallastFixture()
  w.disk.fail({ operation: 'write', code: 'ENOSPC' })
  expect(await w.measure('ample')).toBe(0)
  expect(await w.measure('ample')).toBe(4)
})

it('is removed before the store opens only if the disk is full', async () => {
  const w = new BallastFixture()
  await w.measure('ample', 10)
  await w.clock.run(makeRoomToOpen(w.disk))
  expect(w.disk.usedBytes).toBe(8 * MIB)
  w.disk.capacityBytes = w.disk.usedBytes
  await w.clock.run(makeRoomToOpen(w.disk))
  expect(w.disk.usedBytes).toBe(0)
  await w.clock.run(makeRoomToOpen(w.disk))
})
