import { silentLogger, sleep } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { MemoryDisk } from '@cordillera/storage'
import { expect, it, vi } from 'vitest'
import { forgetProgress, restoreProgress, trackProgress } from './progress-file.js'

const identity = { clusterId: 'cluster', incarnation: 1 }

it('never has a higher batch again after a power failure, once the log has gone back', async () => {
  const clock = new ManualClock()
  const disk = new MemoryDisk({ clock })
  disk.place('progress', new TextEncoder().encode('1 500'))
  await clock.run(trackProgress(disk, { identity, durableBatch: 20 }, 500, silentLogger))
  disk.crash({ keep: 'none' })
  expect(disk.contents('progress').toString()).toMatch(/^1 20 /)
  await clock.run(forgetProgress(disk))
  disk.crash({ keep: 'none' })
  expect(disk.names()).toEqual([])
})

it('ignores a file with a bad sector, but not one that it lacks a descriptor for', async () => {
  const clock = new ManualClock()
  const disk = new MemoryDisk({ clock })
  disk.place('progress', new TextEncoder().encode('1 500'))
  disk.fail({ operation: 'open', code: 'EMFILE', name: 'progress' })
  await expect(clock.run(restoreProgress(disk))).rejects.toMatchObject({ code: 'EMFILE' })
  disk.fail({ operation: 'read', code: 'EIO', name: 'progress', times: Infinity })
  expect(await clock.run(restoreProgress(disk))).toBe(0)
})

it('warns once if the file cannot be created, and tries again with each batch', async () => {
  const clock = new ManualClock()
  const disk = new MemoryDisk({ clock })
  const warn = vi.fn()
  disk.fail({ operation: 'open', code: 'ENOSPC', times: 2 })
  const onBatch = await clock.run(trackProgress(disk, { identity, durableBatch: 20 }, 0, { ...silentLogger, warn }))
  for (const batch of [21, 22]) {
    onBatch(batch)
    await clock.run(sleep(clock, 100))
  }
  expect(disk.contents('progress').toString()).toMatch(/^1 22 /)
  expect(warn.mock.calls).toEqual([['progress-not-written', { error: expect.stringContaining('ENOSPC') }]])
})
