import { ManualClock } from '@cordillera/base/testing'
import { describe, expect, it, vi } from 'vitest'
import { MemoryDisk } from '../disk/memory-disk.js'
import { entries, type Fixture, openCopy, openFixture, readAll, terms } from './testing/log-fixture.js'

/** Appends and compacts, so that the log moves through many segments. */
async function keepBusy(fixture: Fixture, group: number, rounds: number): Promise<void> {
  const log = fixture.log.groups.get(group) ?? fixture.log.createGroup(group)
  for (let round = 0; round < rounds; round++) {
    log.append(entries(log.lastIndex + 1, log.lastIndex + 4, 1, 4000), undefined)
    log.compactTo(log.lastIndex - 2)
    await fixture.clock.run(fixture.log.flush())
  }
}

describe('space', () => {
  it('rewrites idle groups and recycles their segments', async () => {
    const fixture = await openFixture()
    for (let id = 1; id <= 40; id++) {
      const idle = fixture.log.createGroup(id)
      idle.append(entries(1, 4, id, 10), { term: id, vote: 3, commitIndex: 2 })
      idle.compactTo(1)
      idle.recordFlushed(1)
    }
    await fixture.clock.run(fixture.log.flush())
    await keepBusy(fixture, 1000, 120)
    const { stats } = fixture.log
    expect(stats.segments).toBeLessThanOrEqual(6)
    expect(stats.recycledSegments).toBeGreaterThan(10)
    expect(stats.rewrittenEntries).toBeGreaterThan(100)
    expect(fixture.disk.names().length).toBeLessThanOrEqual(stats.segments + 2)
    const reopened = await openCopy(fixture)
    for (let id = 1; id <= 40; id++) {
      const idle = reopened.log.groups.get(id)!
      expect(terms(await readAll(reopened, id))).toBe(`2@${id} 3@${id} 4@${id}`)
      expect(idle).toMatchObject({ damaged: false, compactedIndex: 1, recoveredFlushedIndex: 1 })
      expect(idle.hardState).toEqual({ term: id, vote: 3, commitIndex: 2 })
    }
  })

  it('frees a segment whose entries were partly compacted and partly replaced', async () => {
    const fixture = await openFixture()
    const idle = fixture.log.createGroup(1)
    idle.append(entries(1, 10, 1), undefined)
    idle.compactTo(5)
    await keepBusy(fixture, 1000, 6)
    idle.append(entries(6, 6, 2), undefined)
    await keepBusy(fixture, 1000, 120)
    expect(fixture.log.stats.segments).toBeLessThanOrEqual(6)
    expect(terms(await readAll(await openCopy(fixture), 1))).toBe('6@2')
  })

  it('reuses both files when a compaction frees two segments at once', async () => {
    const { log, clock, disk } = await openFixture()
    const remove = vi.spyOn(disk, 'remove')
    const group = log.createGroup(1)
    for (let round = 1; round <= 60; round++) {
      group.append(entries(group.lastIndex + 1, group.lastIndex + 4, 1, 4000), undefined)
      if (round % 6 === 0) group.compactTo(group.lastIndex - 1)
      await clock.run(log.flush())
    }
    expect(log.stats.recycledSegments).toBeGreaterThan(5)
    expect(remove).not.toHaveBeenCalled()
  })

  it('rewrites entries without truncating later ones', async () => {
    const fixture = await openFixture()
    const idle = fixture.log.createGroup(1)
    idle.append(entries(1, 3, 1, 10), { term: 1, vote: 2, commitIndex: 0 })
    await fixture.clock.run(fixture.log.flush())
    await keepBusy(fixture, 1000, 6)
    idle.append(entries(4, 6, 2, 10), { term: 2, vote: 1, commitIndex: 3 })
    await fixture.clock.run(fixture.log.flush())
    await keepBusy(fixture, 1000, 5)
    expect(fixture.log.stats.rewrittenEntries).toBeGreaterThan(0)
    const reopened = await openCopy(fixture)
    expect(terms(await readAll(reopened, 1))).toBe('1@1 2@1 3@1 4@2 5@2 6@2')
    expect(reopened.log.groups.get(1)).toMatchObject({ damaged: false, hardState: { term: 2, vote: 1 } })
  })

  it('skips entries that are replaced while they are being rewritten', async () => {
    const fixture = await openFixture()
    const { log, clock, disk } = fixture
    const idle = Array.from({ length: 10 }, (_, i) => log.createGroup(i + 1))
    for (const group of idle) group.append(entries(1, 6, 1, 10), undefined)
    await clock.run(log.flush())
    const busy = log.createGroup(1000)
    const { read } = disk.counts
    while (disk.counts.read === read) {
      busy.append(entries(busy.lastIndex + 1, busy.lastIndex + 4, 1, 4000), undefined)
      busy.compactTo(busy.lastIndex)
      let isDone = false
      log.flush().then(() => {
        isDone = true
      })
      while (!isDone && disk.counts.read === read) {
        clock.step()
        for (let i = 0; i < 60; i++) await undefined
      }
    }
    for (const group of idle.slice(0, 4)) group.append(entries(4, 5, 9, 10), undefined)
    for (const group of idle.slice(4, 8)) group.compactTo(2)
    log.removeGroup(9)
    await clock.drain(60)
    await clock.run(log.flush())
    expect(log.stats.rewrittenEntries).toBeGreaterThan(0)
    const reopened = await openCopy(fixture)
    for (let id = 1; id <= 10; id++) {
      const expected = id <= 4 ? '1@1 2@1 3@1 4@9 5@9' : id <= 8 ? '3@1 4@1 5@1 6@1' : '1@1 2@1 3@1 4@1 5@1 6@1'
      if (id === 9) expect(reopened.log.groups.has(9)).toBe(false)
      else expect(terms(await readAll(reopened, id)), `replica ${id}`).toBe(expected)
    }
  })

  it('does not recycle a segment during a read', async () => {
    let readMs = 0
    const clock = new ManualClock()
    const disk = new MemoryDisk({ clock, latencyMs: (operation) => (operation === 'read' ? readMs : 0) })
    const fixture = await openFixture({ clock, disk, cacheBytesMax: 1 })
    await keepBusy(fixture, 8, 4)
    const group = fixture.log.createGroup(1)
    group.append(entries(1, 20, 1, 100), undefined)
    await clock.run(fixture.log.flush())
    readMs = 1e6
    const load = group.load(1, 20, 4000)
    for (let i = 0; i < 5; i++) await undefined
    group.compactTo(20)
    readMs = 0
    await keepBusy(fixture, 8, 60)
    expect(fixture.log.stats.recycledSegments).toBeGreaterThan(5)
    await clock.run(load)
    expect(group.damaged).toBe(false)
  })

  it('waits until rewritten entries are written before reading them', async () => {
    const clock = new ManualClock()
    const disk = new MemoryDisk({ clock, latencyMs: (operation) => (operation === 'read' ? 0 : 1) })
    const fixture = await openFixture({ clock, disk, cacheBytesMax: 1 })
    const { log } = fixture
    const idle = [log.createGroup(1), log.createGroup(2)]
    for (const group of idle) group.append(entries(1, 4, 1, 100), undefined)
    await clock.run(log.flush())
    let isOver = false
    const load = async (): Promise<void> => {
      while (!isOver) {
        for (const group of idle) await group.load(1, 4, 4000)
        await new Promise<void>((resolve) => clock.after(0.1, resolve))
      }
    }
    const loading = load()
    await keepBusy(fixture, 1000, 40)
    isOver = true
    await clock.run(loading)
    expect(log.stats.rewrittenEntries).toBeGreaterThan(0)
    expect(log.stats.loads).toBeGreaterThan(100)
    expect(idle.map(({ damaged }) => damaged)).toEqual([false, false])
  })

  it('keeps a segment with uncompacted entries, and reports the groups that pin it', async () => {
    const reports: (readonly number[])[] = []
    const fixture = await openFixture({ logBytesMax: 256 * 1024, onLogBytesMax: (report) => reports.push(report) })
    const slow = fixture.log.createGroup(7)
    for (let round = 0; round < 20; round++) {
      slow.append(entries(slow.lastIndex + 1, slow.lastIndex + 10, 1, 3000), undefined)
      await fixture.clock.run(fixture.log.flush())
    }
    expect(fixture.log.stats.logBytes).toBeGreaterThan(512 * 1024)
    expect(reports).toEqual([[7]])
    slow.compactTo(195)
    await keepBusy(fixture, 8, 8)
    expect(fixture.log.stats.logBytes).toBeLessThan(256 * 1024)
    expect(terms(await readAll(await openCopy(fixture), 7))).toBe('196@1 197@1 198@1 199@1 200@1')
  })

  it('frees the segments of a removed group', async () => {
    const fixture = await openFixture()
    const group = fixture.log.createGroup(7)
    group.append(entries(1, 100, 1, 3000), { term: 1, vote: 0, commitIndex: 0 })
    await fixture.clock.run(fixture.log.flush())
    fixture.log.removeGroup(7)
    expect(() => group.append([], { term: 2, vote: 0, commitIndex: 0 })).toThrow()
    await fixture.clock.run(fixture.log.flush())
    expect((await openCopy(fixture)).log.groups.size).toBe(0)
    await keepBusy(fixture, 8, 8)
    expect(fixture.log.stats.segments).toBeLessThan(5)
    expect([...(await openCopy(fixture)).log.groups.keys()]).toEqual([8])
  })

  it('uses partly zeroed segments when writes outpace zeroing', async () => {
    const fixture = await openFixture({ zeroChunkBytes: 512 })
    const group = fixture.log.createGroup(1)
    group.append(entries(1, 200, 1, 3000), undefined)
    await fixture.clock.run(fixture.log.flush())
    expect(fixture.log.stats.segments).toBeGreaterThan(8)
    expect((await readAll(await openCopy(fixture), 1)).length).toBe(200)
  })
})
