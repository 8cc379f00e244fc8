import { Buffer } from 'node:buffer'
import { SeededRandom } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { beforeEach, describe, expect, it } from 'vitest'
import type { DiskFile } from './disk.js'
import { MemoryDisk } from './memory-disk.js'

const clock = new ManualClock()
let disk: MemoryDisk
let file: DiskFile

beforeEach(async () => {
  clock.clear()
  disk = new MemoryDisk({ clock })
  file = await clock.run(disk.open('a', { create: true }))
  await clock.run(disk.syncDirectory())
})

function write(text: string, position = 0): Promise<void> {
  return clock.run(file.write([Buffer.from(text)], position))
}

describe('MemoryDisk', () => {
  it('keeps only synced bytes after a power failure', async () => {
    await write('one')
    await clock.run(file.sync())
    await write('two')
    expect(disk.contents('a').toString()).toBe('two')
    disk.crash({ keep: 'none' })
    expect(disk.contents('a').toString()).toBe('one')
    expect(disk.contents('a').length).toBe(3)
  })

  it('keeps all bytes after a process crash, and never completes pending operations', async () => {
    await write('two')
    const pending = file.sync()
    disk.crash({ keep: 'all' })
    expect(disk.contents('a').toString()).toBe('two')
    await expect(clock.run(pending)).rejects.toThrow('still pending')
  })

  it('tears writes at sector granularity', async () => {
    const seen = new Set<string>()
    for (let seed = 0; seed < 60; seed++) {
      const torn = new MemoryDisk({ clock })
      const target = await clock.run(torn.open('a', { create: true }))
      await clock.run(torn.syncDirectory())
      await clock.run(target.write([Buffer.alloc(2048, 1)], 0))
      await clock.run(target.sync())
      await clock.run(target.write([Buffer.alloc(1024, 2), Buffer.alloc(1024, 2)], 0))
      torn.crash({ keep: new SeededRandom(seed) })
      const bytes = torn.contents('a')
      const sectors = [0, 1, 2, 3].map((i) => new Set(bytes.subarray(i * 512, i * 512 + 512)))
      for (const sector of sectors) expect(sector.size).toBe(1)
      seen.add(sectors.map((sector) => [...sector][0]).join(''))
    }
    expect(seen.size).toBeGreaterThan(8)
  })

  it('reverts unsynced directory changes after a power failure', async () => {
    await clock.run(disk.open('b', { create: true }))
    await clock.run(disk.remove('a'))
    expect(disk.names()).toEqual(['b'])
    disk.crash({ keep: 'none' })
    expect(disk.names()).toEqual(['a'])
    await clock.run(disk.rename('a', 'c'))
    await clock.run(disk.syncDirectory())
    disk.crash({ keep: 'none' })
    expect(disk.names()).toEqual(['c'])
  })

  it('does not make bytes durable when a failed sync is retried', async () => {
    await write('one')
    disk.fail({ operation: 'sync', code: 'EIO', name: 'a' })
    await expect(clock.run(file.sync())).rejects.toMatchObject({ code: 'EIO' })
    await clock.run(file.sync())
    expect(disk.contents('a').toString()).toBe('one')
    disk.crash({ keep: 'none' })
    expect(disk.contents('a').toString()).not.toContain('one')
  })

  it.each([
    ['new', '\0\0\0'],
    ['synced', 'two'],
    ['truncated', 'two'],
  ])('after a failed sync and a second write, a %s sector holds %j', async (kind, expected) => {
    await write('old')
    if (kind === 'synced') await clock.run(file.sync())
    await write('one')
    disk.fail({ operation: 'sync', code: 'EIO' })
    await expect(clock.run(file.sync())).rejects.toMatchObject({ code: 'EIO' })
    disk.crash({ keep: 'all' })
    if (kind === 'truncated') await clock.run(file.truncate(0))
    await write('two')
    await clock.run(file.sync())
    expect(disk.contents('a').toString()).toBe('two')
    disk.crash({ keep: 'none' })
    expect(disk.contents('a').toString()).toBe(expected)
  })

  it('injects faults and enforces its capacity', async () => {
    disk.fail({ operation: 'write', code: 'ENOSPC', times: 2 })
    await expect(write('x')).rejects.toMatchObject({ code: 'ENOSPC' })
    await expect(write('x')).rejects.toMatchObject({ code: 'ENOSPC' })
    await write('x')
    disk.capacityBytes = 100
    await expect(write('y', 100)).rejects.toMatchObject({ code: 'ENOSPC' })
    await write('y', 99)
    await expect(clock.run(disk.open('nothing', { create: false }))).rejects.toMatchObject({ code: 'ENOENT' })
  })

  it('stalls syncs until they are released', async () => {
    await write('one')
    disk.stallSyncs()
    let isDone = false
    const sync = file.sync().then(() => {
      isDone = true
    })
    await clock.drain()
    expect(isDone).toBe(false)
    disk.releaseSyncs()
    await clock.run(sync)
    disk.crash({ keep: 'none' })
    expect(disk.contents('a').toString()).toBe('one')
  })

  it('rejects a write whose chunks change in flight', async () => {
    const chunk = Buffer.from('abc')
    const pending = file.write([chunk], 0)
    chunk[0] = 0
    await expect(clock.run(pending)).rejects.toMatchObject({ code: 'EINVAL' })
  })

  it('does not complete a failed write at a later crash', async () => {
    disk.fail({ operation: 'write', code: 'EIO' })
    await expect(write('one')).rejects.toMatchObject({ code: 'EIO' })
    disk.crash({ keep: 'all' })
    expect(disk.contents('a').toString()).toBe('')
  })

  it('applies the configured latency', async () => {
    const slow = new MemoryDisk({ clock, latencyMs: (operation) => (operation === 'sync' ? 8 : 0) })
    const target = await clock.run(slow.open('a', { create: true }))
    const before = clock.now()
    await clock.run(target.sync())
    expect(clock.now() - before).toBe(8)
  })
})
