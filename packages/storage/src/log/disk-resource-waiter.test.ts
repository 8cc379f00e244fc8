import { sleep } from '@cordillera/base'
import { expect, it } from 'vitest'
import { entry, openCopy, openFixture } from './testing/log-fixture.js'

/** Fills the disk, and appends entries of this size until a flush has waited for a minute. */
async function blockedLog(bytes: number, flush: 'flush' | 'flushUnsynced' = 'flush') {
  const fixture = await openFixture({ smallSegmentBytes: 16 << 10, freeBytesMin: () => 1 })
  const { log, clock, disk } = fixture
  await clock.drain(40)
  const group = log.createGroup(1)
  // The first segment has no room in advance, so move on to a prepared one.
  group.append([entry(1, 1)], undefined)
  await clock.run(log.flush())
  await clock.drain(40)
  disk.capacityBytes = disk.usedBytes
  for (;;) {
    group.append([entry(group.lastIndex + 1, 1, bytes)], undefined)
    const flushed = log[flush]()
    const timeout = sleep(clock, 60_000).then(() => 'blocked')
    if ((await clock.run(Promise.race([flushed, timeout]))) === 'blocked') return { ...fixture, group, flushed }
  }
}

it.each([
  ['its next file', 100],
  ['a batch that extends its file', 40_000],
])('waits if there is no space for %s, and goes on once there is', async (_, bytes) => {
  const fixture = await blockedLog(bytes)
  const { log, clock, disk, group, flushed } = fixture
  expect([log.stats.lacking, log.failure]).toEqual(['space', undefined])
  disk.capacityBytes = Number.POSITIVE_INFINITY
  while (log.stats.lacking !== undefined) await clock.next()
  // The host would take a write of this age for a dead disk.
  expect(log.stats.writingForMs).toBeLessThan(1_000)
  await clock.run(flushed)
  disk.crash({ keep: 'none' })
  expect((await openCopy(fixture)).log.groups.get(1)).toMatchObject({ damaged: false, lastIndex: group.lastIndex })
})

it.each(['flush', 'flushUnsynced'] as const)('closes during a wait, and keeps what %s had promised', async (flush) => {
  const fixture = await blockedLog(1_000, flush)
  const { log, clock, disk, group, flushed } = fixture
  await clock.run(log.close())
  await expect(flushed).rejects.toMatchObject({ code: 'DISK_FAILED' })
  disk.crash({ keep: 'none' })
  disk.capacityBytes = Number.POSITIVE_INFINITY
  expect((await openCopy(fixture)).log.groups.get(1)).toMatchObject({ damaged: false, lastIndex: group.lastIndex - 1 })
})
