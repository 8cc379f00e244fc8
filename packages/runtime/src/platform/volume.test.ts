import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { measureVolume, volumeBytesAt } from './volume.js'

it.runIf(process.platform === 'linux')('a file system that reports a size of 0 counts as unlimited', async () => {
  const unlimited = Number.POSITIVE_INFINITY
  expect(await measureVolume('/proc')).toEqual({ sizeBytes: unlimited, freeBytes: unlimited })
})

it('a directory that does not exist yet is on the volume of its nearest parent', async () => {
  const { sizeBytes } = await measureVolume(tmpdir())
  expect(await volumeBytesAt(join(tmpdir(), 'cordillera-missing', 'data'))).toBeCloseTo(sizeBytes, -9)
})
