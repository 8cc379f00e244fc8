import { ManualClock } from '@cordillera/base/testing'
import { MemoryDisk } from '@cordillera/storage'
import { expect, it } from 'vitest'
import { IDENTITY_FILE, readIdentity } from './joining/identity.js'
import { readSmallFile } from './small-file.js'

it('a small file with a bad sector counts as damaged', async () => {
  const clock = new ManualClock()
  const disk = new MemoryDisk({ clock })
  disk.place(IDENTITY_FILE, Uint8Array.of(1))
  disk.makeUnreadable(IDENTITY_FILE, 0)
  await expect(clock.run(readSmallFile(disk, IDENTITY_FILE))).rejects.toMatchObject({ code: 'CORRUPT' })
  await expect(clock.run(readIdentity(disk))).rejects.toThrow(/identity cannot be used: it has a sector/)
})
