import { Buffer } from 'node:buffer'
import { SeededRandom, sleep } from '@cordillera/base'
import { expect, it } from 'vitest'
import { SECTOR_BYTES } from '../disk/disk.js'
import { encodeSegmentHeader, SEGMENT_HEADER_BYTES } from './segment-format.js'
import { entry, type Fixture, openCopy, openFixture, readAll, terms } from './testing/log-fixture.js'

/** Each entry gets a batch of one sector. */
async function append({ log, clock }: Fixture, count: number, term = 1): Promise<void> {
  const group = log.groups.get(1) ?? log.createGroup(1)
  for (let i = 0; i < count; i++) {
    group.append([entry(group.lastIndex + 1, term)], undefined)
    await clock.run(log.flushUnsynced())
  }
}

async function logOf(count: number): Promise<Fixture> {
  // Without a next segment, the log stays in its first.
  const fixture = await openFixture({ prepareAfterMs: 3_600_000 })
  await append(fixture, count)
  return fixture
}

function withoutBatch(fixture: Fixture, number: number): Promise<Fixture> {
  const at = SEGMENT_HEADER_BYTES + (number - 1) * SECTOR_BYTES
  return openCopy(fixture, (disk) => disk.overwrite('raft-log-1', at, Buffer.alloc(SECTOR_BYTES)))
}

async function lastIndexAfterPowerFailure(fixture: Fixture): Promise<number> {
  fixture.disk.crash({ keep: 'none' })
  return (await openCopy(fixture)).log.groups.get(1)!.lastIndex
}

it('counts only synced batches as durable', async () => {
  const fixture = await logOf(9)
  expect(fixture.log.durableBatch).toBe(1)
  expect(await lastIndexAfterPowerFailure(fixture)).toBe(1)
})

it('reports entries as durable before their sync resolves, and only if a power failure keeps them', async () => {
  for (let seed = 1; seed <= 40; seed++) {
    const random = new SeededRandom(seed)
    let reported = 0
    const onEntriesDurable = (batch: number) => {
      reported = batch
    }
    const fixture = await openFixture({ onEntriesDurable })
    const { log, clock, disk } = fixture
    const group = log.createGroup(1)
    for (let i = random.below(30); i >= 0; i--) {
      const before = reported
      group.append([entry(group.lastIndex + 1, 1, random.below(9_000))], undefined)
      const how = random.below(4)
      await clock.run(how === 0 ? log.flush() : log.flushUnsynced())
      if (how === 1) await clock.run(log.sync())
      if (how <= 1) expect(reported).toBeGreaterThan(before)
    }
    group.append([entry(group.lastIndex + 1, 1)], undefined)
    void log.flush()
    for (let steps = random.below(8); steps > 0; steps--) await clock.next()
    disk.crash({ keep: random })
    const known = reported
    expect((await openCopy(fixture)).log.recoveredBatch).toBeGreaterThanOrEqual(known)
  }
})

it.each(['sync', 'flush', 'close'] as const)('makes the unsynced batches durable in %s()', async (call) => {
  const fixture = await logOf(9)
  await fixture.clock.run(fixture.log[call]())
  expect(await lastIndexAfterPowerFailure(fixture)).toBe(9)
})

it.each([30, 99, 150, 450])('syncs within half a second if a batch comes every %i ms', async (gapMs) => {
  const fixture = await logOf(1)
  for (let i = 0; i < 40; i++) {
    await append(fixture, 1)
    await fixture.clock.run(sleep(fixture.clock, gapMs))
  }
  expect(await lastIndexAfterPowerFailure(fixture)).toBeGreaterThanOrEqual(41 - 500 / gapMs)
})

it('takes a hole for a tear, unless a later batch proves that it was durable', async () => {
  const fixture = await logOf(9)
  expect((await withoutBatch(fixture, 4)).log.groups.get(1)).toMatchObject({ damaged: false, lastIndex: 3 })
  await fixture.clock.run(fixture.log.sync())
  await append(fixture, 1)
  expect((await withoutBatch(fixture, 4)).log.groups.get(1)).toMatchObject({ damaged: true })
})

it.each(['growing', 'prepared'])('never revives the batches beyond a tear in a %s file', async (kind) => {
  const fixture = await logOf(9)
  const syncedBytes = kind === 'prepared' ? fixture.disk.contents('raft-log-1').length : 0
  fixture.disk.overwrite('raft-log-1', 0, encodeSegmentHeader(1, syncedBytes))
  const recovered = await withoutBatch(fixture, 4)
  await append(recovered, 1, 2)
  const again = await openCopy(recovered)
  expect([again.log.groups.get(1)!.damaged, terms(await readAll(again, 1))]).toEqual([false, '1@1 2@1 3@1 4@2'])
})

it('makes all batches durable that it finds after a failed sync', async () => {
  const fixture = await logOf(9)
  fixture.disk.fail({ operation: 'sync', code: 'EIO' })
  await expect(fixture.clock.run(fixture.log.sync())).rejects.toMatchObject({ code: 'DISK_FAILED' })
  fixture.disk.crash({ keep: 'all' })
  expect(await lastIndexAfterPowerFailure(await openFixture({ disk: fixture.disk, clock: fixture.clock }))).toBe(9)
})
