import { Buffer } from 'node:buffer'
import { ManualClock } from '@cordillera/base/testing'
import { expect, it } from 'vitest'
import { MemoryDisk } from '../../disk/memory-disk.js'
import { SnapshotFiles } from './snapshot-files.js'

it('does not reuse the blocks of a failed sync if their file could not be removed', async () => {
  const clock = new ManualClock()
  const disk = new MemoryDisk({ clock })
  const files = new SnapshotFiles(disk)
  disk.fail({ operation: 'sync', code: 'EIO' })
  disk.fail({ operation: 'remove', code: 'EIO' })
  await expect(clock.run(files.append(1, Buffer.from('first'), true))).rejects.toMatchObject({ code: 'DISK_FAILED' })
  files.remove(1)
  await clock.run(files.append(1, Buffer.from('second'), true))
  disk.crash({ keep: 'none' })
  expect(disk.contents('staged-snapshot-1').subarray(4).toString()).toBe('second')
})
