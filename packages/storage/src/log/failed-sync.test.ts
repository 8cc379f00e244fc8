import { SeededRandom } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { expect, it, vi } from 'vitest'
import { type DiskFault, MemoryDisk } from '../disk/memory-disk.js'
import { MultiRaftLog } from './multi-raft-log.js'
import { entry, type Fixture, openFixture, readAll } from './testing/log-fixture.js'

// A block whose first sync has failed takes later writes without complaint, and loses them when the
// machine restarts. So these tests go on writing after the failure, and then cut the power.

const SIZES = { segmentBytes: 32 << 10, zeroChunkBytes: 8 << 10 }
/** Without a next segment, the first one grows with each batch. */
const GROWING = { ...SIZES, prepareAfterMs: 3_600_000 }

/** Appends entries, and returns the last index that the log has acknowledged. */
async function append({ log, clock }: Fixture, count: number, flush: 'flush' | 'flushUnsynced' = 'flush') {
  const group = log.groups.get(1) ?? log.createGroup(1)
  for (let i = 0; i < count; i++) {
    group.append([entry(group.lastIndex + 1, 1, 3000)], undefined)
    group.compactTo(Math.max(group.compactedIndex, group.lastIndex - 12))
    await clock.run(log[flush]())
  }
  return group.lastIndex
}

async function restart(fixture: Fixture, keep: 'all' | 'none' | SeededRandom): Promise<void> {
  fixture.disk.crash({ keep })
  fixture.clock.clear()
  fixture.log = await fixture.clock.run(MultiRaftLog.open(fixture.options))
}

async function expectToSurvivePowerFailure(fixture: Fixture, lastIndex: number): Promise<void> {
  await restart(fixture, 'none')
  const { compactedIndex, damaged } = fixture.log.groups.get(1)!
  expect([damaged, compactedIndex + (await readAll(fixture, 1)).length]).toEqual([false, lastIndex])
}

/** Ends with the microtasks, so that a process that is killed next starts no further operation. */
async function turn(clock: ManualClock): Promise<void> {
  clock.step()
  for (let i = 0; i < 60; i++) await undefined
}

/** A new log, whose next sync is the first one of its second file. */
async function failZeroing(code: DiskFault['code']): Promise<Fixture> {
  const clock = new ManualClock()
  const disk = new MemoryDisk({ clock })
  disk.fail({ operation: 'sync', code, name: 'raft-log-2' })
  return openFixture({ ...SIZES, prepareAfterMs: 1, clock, disk })
}

it('only pauses if a sync of zeros finds no space, and then takes new blocks', async () => {
  const fixture = await failZeroing('ENOSPC')
  for (let i = 0; i < 20 && !fixture.log.stats.spaceShort; i++) await turn(fixture.clock)
  expect(fixture.log.stats.spaceShort).toBe(true)
  await fixture.clock.drain(40)
  expect(fixture.log.stats).toMatchObject({ spaceShort: false, spareBytes: SIZES.segmentBytes })
  await expectToSurvivePowerFailure(fixture, await append(fixture, 10))
})

it('stops if it cannot free the blocks of a failed sync, and frees them when it opens again', async () => {
  const fixture = await failZeroing('ENOSPC')
  fixture.disk.fail({ operation: 'truncate', code: 'ENOSPC' })
  await fixture.clock.drain(20)
  expect(fixture.log.failure).toMatchObject({ code: 'DISK_FAILED' })
  fixture.disk.crash({ keep: 'all' })
  fixture.disk.fail({ operation: 'truncate', code: 'EIO' })
  await expect(fixture.clock.run(MultiRaftLog.open(fixture.options))).rejects.toMatchObject({ code: 'DISK_FAILED' })
  await restart(fixture, 'all')
  await fixture.clock.drain(40)
  await expectToSurvivePowerFailure(fixture, await append(fixture, 10))
})

it.each([
  ['flush', SIZES],
  ['flush', GROWING],
  ['flushUnsynced', SIZES],
  ['flushUnsynced', GROWING],
] as const)(
  'loses no %s if any sync fails, and the process is killed before it can react: %o',
  async (flush, sizes) => {
    for (let turns = 0; turns < 60; turns++) {
      const fixture = await openFixture(sizes)
      const { log, clock, disk } = fixture
      const group = log.createGroup(1)
      let acknowledged = 0
      const write = async (): Promise<void> => {
        for (;;) {
          group.append([entry(acknowledged + 1, 1, 3000)], undefined)
          group.compactTo(Math.max(0, acknowledged - 3))
          await log[flush]()
          acknowledged++
        }
      }
      write().catch(() => {})
      for (let i = 0; i < turns; i++) await turn(clock)
      // Nothing that the log tries after the error has any effect.
      for (const operation of ['sync', 'truncate'] as const) disk.fail({ operation, code: 'EIO', times: 99 })
      while (!log.failure) await turn(clock)
      await restart(fixture, 'all')
      expect(fixture.log.groups.get(1)?.lastIndex ?? 0).toBeGreaterThanOrEqual(acknowledged)
      await clock.drain(40)
      await expectToSurvivePowerFailure(fixture, await append(fixture, 12))
    }
  },
)

it.each(['kill', 'power failure', 'failed sync'])('keeps the last batch if a %s interrupts its move', async (fault) => {
  let interruptedMoves = 0
  for (let turns = 0; turns < 30; turns++) {
    const fixture = await openFixture(GROWING)
    const { clock, disk } = fixture
    const lastIndex = await append(fixture, 2)
    disk.crash({ keep: 'all' })
    clock.clear()
    MultiRaftLog.open(fixture.options).catch(() => {})
    for (let i = 0; i < turns; i++) await turn(clock)
    if (fault === 'failed sync') {
      disk.fail({ operation: 'sync', code: 'EIO' })
      await clock.drain(30)
    }
    if (disk.names().some((name) => name.startsWith('raft-log-tail-'))) interruptedMoves++
    await restart(fixture, fault === 'power failure' ? new SeededRandom(turns) : 'all')
    expect(disk.names().join()).not.toContain('tail')
    expect(await append(fixture, 2)).toBe(lastIndex + 2)
    await expectToSurvivePowerFailure(fixture, lastIndex + 2)
  }
  expect(interruptedMoves).toBeGreaterThan(3)
})

it('restores the tail from its copy if only the truncation has reached the disk', async () => {
  const fixture = await openFixture(GROWING)
  const { clock, disk } = fixture
  const lastIndex = await append(fixture, 2)
  disk.crash({ keep: 'all' })
  clock.clear()
  disk.fail({ operation: 'sync', code: 'EIO', name: 'raft-log-1' })
  await expect(clock.run(MultiRaftLog.open(fixture.options))).rejects.toMatchObject({ code: 'DISK_FAILED' })
  const copy = disk.names().find((name) => name.startsWith('raft-log-tail-'))!
  disk.truncateFile('raft-log-1', Number(copy.split('-').at(-1)))
  await expectToSurvivePowerFailure(fixture, lastIndex)
})

it('gives the space back if the copy of the tail does not fit, and opens once there is room', async () => {
  const fixture = await openFixture(GROWING)
  const { clock, disk } = fixture
  const lastIndex = await append(fixture, 2)
  disk.crash({ keep: 'all' })
  clock.clear()
  const names = disk.names()
  disk.fail({ operation: 'sync', code: 'ENOSPC', name: 'raft-log-tail.next' })
  await expect(clock.run(MultiRaftLog.open(fixture.options))).rejects.toMatchObject({ cause: { code: 'ENOSPC' } })
  expect(disk.names()).toEqual(names)
  await expectToSurvivePowerFailure(fixture, lastIndex)
})

it('frees the blocks of a failed sync that follow a damaged batch', async () => {
  const fixture = await openFixture(GROWING)
  const { disk } = fixture
  await append(fixture, 2)
  const end = disk.contents('raft-log-1').length
  disk.fail({ operation: 'sync', code: 'EIO' })
  await expect(append(fixture, 1)).rejects.toMatchObject({ code: 'DISK_FAILED' })
  for (const offset of [end - 1000, end + 1000]) disk.flipBit('raft-log-1', offset, 0)
  await restart(fixture, 'all')
  fixture.log.removeGroup(1)
  fixture.log.createGroup(2).append([entry(1, 1, 3000)], undefined)
  await fixture.clock.run(fixture.log.flush())
  await restart(fixture, 'none')
  expect(fixture.log.groups.get(2)).toMatchObject({ damaged: false, lastIndex: 1 })
})

it('distrusts a file that is shorter than its synced size', async () => {
  const fixture = await openFixture(GROWING)
  await append(fixture, 1)
  await fixture.clock.run(fixture.log.close())
  // A power failure can keep a truncation, and lose the note that preceded it.
  fixture.disk.truncateFile('raft-log-1', fixture.disk.contents('raft-log-1').length - 512)
  await restart(fixture, 'all')
  fixture.disk.fail({ operation: 'sync', code: 'EIO' })
  await expect(append(fixture, 1)).rejects.toMatchObject({ code: 'DISK_FAILED' })
  await restart(fixture, 'all')
  await expectToSurvivePowerFailure(fixture, await append(fixture, 1))
})

it('moves nothing after a close, or after a kill in a segment that was prepared', async () => {
  const closed = await openFixture(GROWING)
  await append(closed, 2)
  await closed.clock.run(closed.log.close())
  const killed = await openFixture(SIZES)
  await killed.clock.drain(40)
  await append(killed, 2)
  await killed.clock.drain(40)
  for (const fixture of [closed, killed]) {
    const rename = vi.spyOn(fixture.disk, 'rename')
    await restart(fixture, 'all')
    expect([rename.mock.calls, fixture.disk.counts.truncate]).toEqual([[], 0])
  }
})
