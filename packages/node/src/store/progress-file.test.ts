import { ManualClock } from '@cordillera/base/testing'
import { MemoryDisk } from '@cordillera/storage'
import { expect, it } from 'vitest'
import { forgetProgress, trackProgress } from './progress-file.js'

const identity = { clusterId: 'cluster', incarnation: 1 }

it('never has a higher batch again after a power failure, once the log has gone back', async () => {
  const clock = new ManualClock()
  const disk = new MemoryDisk({ clock })
  disk.place('progress', new TextEncoder().encode('1 500'))
  await clock.run(trackProgress(disk, { identity, durableBatch: 20 }, 500))
  disk.crash({ keep: 'none' })
  expect(disk.contents('progress').toString()).toMatch(/^1 20 /)
  await clock.run(forgetProgress(disk))
  disk.crash({ keep: 'none' })
  expect(disk.names()).toEqual([])
})
