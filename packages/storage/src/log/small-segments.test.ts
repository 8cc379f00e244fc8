import { SeededRandom } from '@cordillera/base'
import { expect, it, vi } from 'vitest'
import { MultiRaftLog } from './multi-raft-log.js'
import { entry, type Fixture, openCopy, openFixture, readAll } from './testing/log-fixture.js'

const SMALL_BYTES = 16 << 10
const SIZES = { segmentBytes: 256 << 10, smallSegmentBytes: SMALL_BYTES }
/** Enough to double the segments up to their full size. */
const BUSY_WRITES = 300

async function write({ log, clock }: Fixture, count: number, pauseMs: number): Promise<void> {
  const group = log.groups.get(1) ?? log.createGroup(1)
  for (let i = 0; i < count; i++) {
    const index = group.lastIndex + 1
    group.append([entry(index, 1)], undefined)
    await clock.run(log.flush())
    if (index > 1) group.compactTo(index - 1)
    clock.advance(pauseMs)
    await clock.drain(20)
  }
}

async function reopen(fixture: Fixture): Promise<void> {
  await fixture.clock.run(fixture.log.close())
  fixture.log = await fixture.clock.run(MultiRaftLog.open(fixture.options))
}

it('a quiet log stays small through many segments and restarts', async () => {
  const fixture = await openFixture(SIZES)
  for (let round = 0; round < 20; round++) {
    await write(fixture, 10, 2_000)
    await reopen(fixture)
    expect(fixture.disk.usedBytes).toBeLessThan(7 * SMALL_BYTES)
  }
  expect((await readAll(fixture, 1)).at(-1)?.index).toBe(200)
})

it('runs that end before the next segment is prepared keep the log small', async () => {
  const fixture = await openFixture({ ...SIZES, prepareAfterMs: 3_600_000 })
  for (let run = 0; run < 120; run++) {
    await write(fixture, 1, 0)
    await reopen(fixture)
    expect(fixture.disk.usedBytes).toBeLessThan(7 * SMALL_BYTES)
  }
  expect((await readAll(fixture, 1)).at(-1)?.index).toBe(120)
})

it('a busy log gets segments of the full size, and keeps them after a restart', async () => {
  const fixture = await openFixture(SIZES)
  await write(fixture, BUSY_WRITES, 0)
  await reopen(fixture)
  const { recycledSegments } = fixture.log.stats
  await write(fixture, 50, 2_000)
  expect(fixture.log.stats.logBytes).toBeGreaterThanOrEqual(SIZES.segmentBytes)
  expect(fixture.log.stats.recycledSegments).toBeLessThanOrEqual(recycledSegments + 1)
})

it('a short burst gets segments that suit its size', async () => {
  const fixture = await openFixture({ ...SIZES, segmentBytes: 4 << 20 })
  while (fixture.log.stats.bytes < 1.5 * SMALL_BYTES) await write(fixture, 1, 0)
  await write(fixture, 3, 11_000)
  expect(fixture.disk.usedBytes).toBeLessThanOrEqual(6 * SMALL_BYTES)
})

it('a busy log recycles segments of the grown size, and still takes a larger entry', async () => {
  const fixture = await openFixture({ ...SIZES, grownSegmentBytes: 2 * SMALL_BYTES })
  await write(fixture, 300, 0)
  expect(fixture.log.stats.recycledSegments).toBeGreaterThan(3)
  expect(fixture.disk.usedBytes).toBeLessThanOrEqual(12 * SMALL_BYTES)
  fixture.log.createGroup(2).append([entry(1, 1, 8 * SMALL_BYTES)], undefined)
  await reopen(fixture)
  expect(await readAll(fixture, 2)).toHaveLength(1)
})

it('a log that may zero nothing still moves on, and frees its old files', async () => {
  const fixture = await openFixture({ ...SIZES, grownSegmentBytes: SMALL_BYTES, freeBytesMin: () => 2 ** 31 })
  fixture.disk.capacityBytes = 2 ** 30
  await write(fixture, BUSY_WRITES, 0)
  expect(fixture.disk.usedBytes).toBeLessThan(7 * SMALL_BYTES)
})

it('frees compacted segments on request, without further writes, and then stays silent', async () => {
  const { log, clock } = await openFixture({ ...SIZES, grownSegmentBytes: SMALL_BYTES })
  const group = log.createGroup(1)
  for (let index = 1; index <= 8; index++) {
    group.append([entry(index, 1, SMALL_BYTES / 2)], undefined)
    await clock.run(log.flush())
    await clock.drain(20)
  }
  group.compactTo(8)
  const free = async (): Promise<void> => {
    for (let i = 0; i < 10; i++) {
      log.freeUnneeded()
      clock.advance(1_000)
      await clock.drain(20)
    }
  }
  await free()
  const { segments, syncs } = log.stats
  expect(segments).toBeLessThanOrEqual(2)
  await free()
  expect(log.stats.syncs).toBe(syncs)
})

it('a truncated segment does not pass for a small one', async () => {
  const fixture = await openFixture(SIZES)
  const group = fixture.log.createGroup(1)
  for (let index = 1; index <= 40; index++) {
    group.append([entry(index, 1, 2_000)], undefined)
    await fixture.clock.run(fixture.log.flush())
    await fixture.clock.drain(20)
  }
  await fixture.clock.run(fixture.log.close())
  const outcomes = new Set<string>()
  for (const name of fixture.disk.names()) {
    for (let bytes = 0; bytes < fixture.disk.contents(name).length; bytes += SMALL_BYTES / 2) {
      const { log } = await openCopy(fixture, (disk) => disk.truncateFile(name, bytes))
      const found = log.groups.get(1)
      if (log.hasUnattributedDamage || found?.damaged) outcomes.add('damaged')
      else if (found?.lastIndex === 40) outcomes.add('complete')
      // The host compares this number with its own record.
      else outcomes.add(log.recoveredBatch < fixture.log.durableBatch ? 'rolled back' : 'unnoticed')
    }
  }
  expect([...outcomes].sort()).toEqual(['complete', 'damaged', 'rolled back'])
})

async function idle({ log, clock }: Fixture, seconds: number): Promise<void> {
  for (let i = 0; i < seconds; i++) {
    clock.advance(1_000)
    log.shrinkIfQuiet()
    await clock.drain(20)
  }
}

/** A busy log with an idle group in its oldest segment. */
async function openGrown(): Promise<Fixture> {
  const fixture = await openFixture(SIZES)
  fixture.log.createGroup(2).append([entry(1, 7)], { term: 7, vote: 3, commitIndex: 1 })
  await write(fixture, BUSY_WRITES, 0)
  expect(fixture.disk.usedBytes).toBeGreaterThan(2 * SIZES.segmentBytes)
  return fixture
}

it('a start does not recycle files that are far larger than the grown size', async () => {
  const fixture = await openGrown()
  await write(fixture, 3 * BUSY_WRITES, 0)
  await fixture.clock.run(fixture.log.close())
  const log = await fixture.clock.run(MultiRaftLog.open({ ...fixture.options, grownSegmentBytes: SMALL_BYTES }))
  await fixture.clock.drain(20)
  expect(log.stats.spareBytes).toBeLessThanOrEqual(4 * SMALL_BYTES)
})

it('a log shrinks when it gets quiet, writes nothing more, and waits longer the next time', async () => {
  const fixture = await openGrown()
  await idle(fixture, 70)
  expect(fixture.disk.usedBytes).toBeLessThanOrEqual(6 * SMALL_BYTES)
  const counts = { ...fixture.disk.counts }
  await idle(fixture, 10)
  expect(fixture.disk.counts).toEqual(counts)
  await write(fixture, BUSY_WRITES, 0)
  await idle(fixture, 70)
  expect(fixture.disk.usedBytes).toBeGreaterThan(2 * SIZES.segmentBytes)
  await idle(fixture, 60)
  expect(fixture.disk.usedBytes).toBeLessThanOrEqual(6 * SMALL_BYTES)
})

it('a power failure at any step of shrinking loses nothing', async () => {
  const fixture = await openGrown()
  const { clock, log } = fixture
  clock.advance(60_000)
  for (let step = 0; step < 60; step++) {
    if (step % 10 === 0) log.shrinkIfQuiet()
    clock.step()
    for (let i = 0; i < 60; i++) await undefined
    const copy = await openCopy(fixture, (disk) => disk.crash({ keep: new SeededRandom(step) }))
    expect(copy.log.hasUnattributedDamage).toBe(false)
    expect(copy.log.groups.get(1)).toMatchObject({ damaged: false, lastIndex: BUSY_WRITES })
    expect(copy.log.groups.get(2)).toMatchObject({ damaged: false, hardState: { term: 7, vote: 3 } })
    expect(await readAll(copy, 2)).toHaveLength(1)
  }
  expect(fixture.disk.usedBytes).toBeLessThanOrEqual(6 * SMALL_BYTES)
})

it.each([0, 4])("a shrunken log takes a segment's worth on a full disk, after %i writes", async (earlier) => {
  const fixture = await openGrown()
  await idle(fixture, 70)
  await write(fixture, earlier, 2_000)
  fixture.disk.capacityBytes = fixture.disk.usedBytes
  // A segment has room for seven writes, each with its compaction and seal.
  await write(fixture, 7, 2_000)
  expect(fixture.log.failure).toBeUndefined()
})

it('a quiet log that must keep many entries stays large, and does not copy them', async () => {
  const fixture = await openGrown()
  fixture.log.createGroup(3).append([entry(1, 1, SMALL_BYTES)], undefined)
  await fixture.clock.run(fixture.log.flush())
  await idle(fixture, 130)
  expect(fixture.log.stats.spareBytes).toBeGreaterThanOrEqual(SIZES.segmentBytes)
})

it('closing after a long run frees the space that holds no records', async () => {
  const fixture = await openGrown()
  fixture.clock.advance(10_000)
  await fixture.clock.run(fixture.log.close({ isTrimming: true }))
  expect(fixture.disk.usedBytes).toBeLessThan(SIZES.segmentBytes)
  expect((await readAll(await openCopy(fixture), 1)).at(-1)?.index).toBe(BUSY_WRITES)
})

it.each([
  ['lets its files grow', 0, SMALL_BYTES],
  ['zeroes its files on a tight disk', 2 ** 30 - 8 * SIZES.segmentBytes, SIZES.segmentBytes],
])('a log that syncs rarely %s', async (_, freeBytesMin, zeroedBytes) => {
  const { log, clock, disk } = await openFixture({ ...SIZES, syncsRarely: true, freeBytesMin: () => freeBytesMin })
  vi.spyOn(disk, 'freeBytesNow').mockReturnValue(2 ** 30)
  const group = log.createGroup(1)
  for (let index = 1; index <= 200; index++) {
    group.append([entry(index, 1, 4000)], undefined)
    await clock.run(log.flushUnsynced())
    await clock.drain(20)
  }
  expect(disk.usedBytes - log.stats.logBytes).toBe(zeroedBytes)
  // Small files would have needed 50 segments.
  expect((await clock.run(disk.list())).length).toBeLessThan(12)
})
