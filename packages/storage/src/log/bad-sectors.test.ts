import { expect, it } from 'vitest'
import { PAGE_BYTES } from '../disk/bad-sectors.js'
import { OverlayDisk } from '../disk/overlay-disk.js'
import { MultiRaftLog } from './multi-raft-log.js'
import { entries, type Fixture, openCopy, openFixture, readAll } from './testing/log-fixture.js'

const SEGMENT = 'raft-log-1'
const ENTRIES = 3
const ENTRY_BYTES = 2 * PAGE_BYTES + 100

/** Groups 1 and 2 take turns, with one entry per batch. The last batch has no seal. */
async function writeLog(): Promise<Fixture> {
  const fixture = await openFixture({ segmentBytes: 128 << 10 })
  const groups = [1, 2].map((id) => fixture.log.createGroup(id))
  for (let index = 1; index <= ENTRIES; index++) {
    for (const group of groups) {
      group.append(entries(index, index, 1, ENTRY_BYTES), { term: 1, vote: 0, commitIndex: 0 })
      await fixture.clock.run(fixture.log.flush())
    }
  }
  return fixture
}

/** The offset of a page that holds nothing but the payload of this entry of group 1. */
function pageOf({ disk }: Fixture, index: number): number {
  const at = disk.contents(SEGMENT).indexOf(Buffer.alloc(ENTRY_BYTES, index))
  return PAGE_BYTES * Math.ceil(at / PAGE_BYTES)
}

const damagedGroups = ({ log }: Fixture): number[] =>
  [...log.groups].filter(([, { damaged }]) => damaged).map(([id]) => id)

async function restart(fixture: Fixture): Promise<Fixture> {
  fixture.disk.crash({ keep: 'none' })
  return openFixture({ ...fixture.options, clock: fixture.clock, disk: fixture.disk })
}

/** Writes enough to go through several segments. */
async function fill({ log, clock }: Fixture): Promise<void> {
  const group = log.createGroup(3)
  for (let index = 1; index <= 150; index++) {
    group.append(entries(index, index, 1, 5_000), { term: 1, vote: 0, commitIndex: index })
    group.compactTo(index - 1)
    await clock.run(log.flush())
  }
}

it('a bad sector in a batch damages only the group of that batch', async () => {
  const written = await writeLog()
  const fixture = await openCopy(written, (disk) => disk.makeUnreadable(SEGMENT, pageOf(written, 2)))
  expect(damagedGroups(fixture)).toEqual([1])
  expect(await readAll(fixture, 2)).toHaveLength(ENTRIES)
})

it('wherever a bad sector lies, no entry vanishes unnoticed, and the log can be written', async () => {
  const written = await writeLog()
  const outcomes = new Set<string>()
  for (let page = 0; page < written.disk.contents(SEGMENT).length; page += PAGE_BYTES) {
    const open = () => openCopy(written, (disk) => disk.makeUnreadable(SEGMENT, page))
    const fixture = await open()
    for (const { log } of [fixture, await restart(await open())]) {
      for (const id of [1, 2]) {
        const group = log.groups.get(id)
        const isAccountedFor = group ? group.damaged || group.lastIndex === ENTRIES : log.hasUnattributedDamage
        expect(isAccountedFor, `group ${id} with a bad page at ${page}`).toBe(true)
      }
    }
    outcomes.add(damagedGroups(fixture).sort().join())
    for (const id of [...fixture.log.groups.keys()]) fixture.log.removeGroup(id)
    await fill(fixture)
    expect((await restart(fixture)).log.groups.get(3)).toMatchObject({ damaged: false, lastIndex: 150 })
  }
  expect([...outcomes].sort()).toEqual(['', '1', '1,2', '2'])
})

it('an unreadable last batch is damage, and no torn write', async () => {
  // Without a next segment, all batches stay in the first one.
  const written = await openFixture({ prepareAfterMs: 3_600_000 })
  const group = written.log.createGroup(1)
  for (const index of [1, 2]) {
    group.append(entries(index, index, 1, ENTRY_BYTES), undefined)
    await written.clock.run(written.log.flush())
  }
  const fixture = await openCopy(written, (disk) => disk.makeUnreadable(SEGMENT, pageOf(written, 2)))
  expect(damagedGroups(fixture)).toEqual([1])
})

it('a bad sector that a running log meets damages only the group of its record', async () => {
  const fixture = await openCopy(await writeLog())
  fixture.disk.makeUnreadable(SEGMENT, pageOf(fixture, 2))
  // This read spans the bad sector.
  await fixture.clock.run(fixture.log.groups.get(2)!.load(1, ENTRIES, 1 << 15))
  await expect(readAll(fixture, 1)).rejects.toMatchObject({ code: 'LOG_DAMAGED' })
  expect(damagedGroups(fixture)).toEqual([1])
  for (const id of [1, 2]) fixture.log.removeGroup(id)
  await fill(fixture)
})

it('a read that fails only once is no damage', async () => {
  const fixture = await openCopy(await writeLog(), (disk) => disk.fail({ operation: 'read', code: 'EIO' }))
  expect(damagedGroups(fixture)).toEqual([])
  expect(await readAll(fixture, 1)).toHaveLength(ENTRIES)
})

it('a read-only open gets past a bad sector', async () => {
  const fixture = await writeLog()
  const { clock, disk } = fixture
  disk.crash({ keep: 'none' })
  clock.clear()
  disk.makeUnreadable(SEGMENT, pageOf(fixture, 2))
  const overlay = await clock.run(OverlayDisk.over(disk))
  fixture.log = await clock.run(MultiRaftLog.open({ ...fixture.options, disk: overlay }))
  expect(damagedGroups(fixture)).toEqual([1])
  expect(await readAll(fixture, 2)).toHaveLength(ENTRIES)
})

it('a bad sector in a spare stops the log at most once, and no entry vanishes unnoticed', async () => {
  const written = await openFixture({ segmentBytes: 32 << 10 })
  // The newest segment needs a batch, or else a start reads the spare and finds the sector.
  const other = written.log.createGroup(2)
  for (const index of [1, 2]) {
    other.append(entries(index, index, 1), undefined)
    await written.clock.run(written.log.flush())
    await written.clock.drain()
  }
  const spare = written.disk.names().at(-1)!
  let stops = 0
  for (let page = 0; page < written.disk.contents(spare).length; page += PAGE_BYTES) {
    let fixture = await openCopy(written, (disk) => disk.makeUnreadable(spare, page))
    let acknowledged = 0
    const group = fixture.log.createGroup(1)
    await fixture.clock.drain(40)
    while (acknowledged < 40 && !fixture.log.failure) {
      group.append(entries(acknowledged + 1, acknowledged + 1, 1, 1_000), undefined)
      await fixture.clock.run(fixture.log.flush()).catch(() => {})
      if (!fixture.log.failure) acknowledged++
    }
    if (fixture.log.failure) stops++
    fixture = await restart(fixture)
    const { damaged, lastIndex } = fixture.log.groups.get(1)!
    expect(damaged || lastIndex === acknowledged, `a bad page at ${page}`).toBe(true)
    for (const id of [1, 2]) fixture.log.removeGroup(id)
    await fill(fixture)
    expect((await restart(fixture)).log.groups.get(3)).toMatchObject({ damaged: false, lastIndex: 150 })
  }
  expect(stops).toBeGreaterThan(0)
})

it('a read that fails for another reason than a bad sector damages no group', async () => {
  const fixture = await openCopy(await writeLog())
  fixture.disk.fail({ operation: 'read', code: 'EMFILE' })
  await expect(readAll(fixture, 1)).rejects.toMatchObject({ code: 'DISK_FAILED' })
  expect(damagedGroups(fixture)).toEqual([])
  expect(await readAll(fixture, 1)).toHaveLength(ENTRIES)
})
