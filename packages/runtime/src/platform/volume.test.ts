import { statfs } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, vi } from 'vitest'
import { measureVolume, volumeBytesAt } from './volume.js'

vi.mock('node:fs/promises', { spy: true })

it.runIf(process.platform === 'linux')('a file system that reports a size of 0 counts as unlimited', async () => {
  const unlimited = Number.POSITIVE_INFINITY
  expect(await measureVolume('/proc')).toEqual({ sizeBytes: unlimited, freeBytes: unlimited })
})

it('a directory that does not exist yet is on the volume of its nearest parent', async () => {
  const { sizeBytes } = await measureVolume(tmpdir())
  expect(await volumeBytesAt(join(tmpdir(), 'cordillera-missing', 'data'))).toBeCloseTo(sizeBytes, -9)
})

it('a volume that prefers transfers of 1 MiB is measured in its own blocks', async () => {
  vi.mocked(statfs).mockResolvedValueOnce({ blocks: 10, bavail: 1, bsize: 2 ** 20, frsize: 512 } as never)
  expect(await measureVolume(tmpdir())).toEqual({ sizeBytes: 5_120, freeBytes: 512 })
})
