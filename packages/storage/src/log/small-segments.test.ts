import { expect, it } from 'vitest'
import { RaftLog } from './raft-log.js'
import { entry, type Fixture, openFixture, readAll } from './testing/log-fixture.js'

const SMALL_BYTES = 16 << 10
const SIZES = { segmentBytes: 256 << 10, smallSegmentBytes: SMALL_BYTES }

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
  fixture.log = await fixture.clock.run(RaftLog.open(fixture.options))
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

it('a busy log gets segments of the full size, and keeps them after a restart', async () => {
  const fixture = await openFixture(SIZES)
  await write(fixture, 100, 0)
  await reopen(fixture)
  const { recycledSegments } = fixture.log.stats
  await write(fixture, 50, 2_000)
  expect(fixture.log.stats.logBytes).toBeGreaterThanOrEqual(SIZES.segmentBytes)
  expect(fixture.log.stats.recycledSegments).toBeLessThanOrEqual(recycledSegments + 1)
})
