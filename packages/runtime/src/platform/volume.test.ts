import { statfsSync } from 'node:fs'
import { statfs } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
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

describe.runIf(process.platform === 'linux')('a volume that prefers transfers of 1 MiB', () => {
  const [FUSE, NFS] = [0x65_73_55_46, 0x69_69]

  async function blockBytesWith(fields: { type: number; frsize?: number }): Promise<number> {
    // The module remembers each device.
    vi.resetModules()
    const fresh = await import('./volume.js')
    vi.mocked(statfs).mockResolvedValueOnce({ blocks: 10, bavail: 1, bsize: 2 ** 20, ...fields } as never)
    const { sizeBytes, freeBytes } = await fresh.measureVolume(tmpdir())
    expect(sizeBytes).toBe(10 * freeBytes)
    return freeBytes
  }

  it('is measured in its own blocks', async () => {
    expect(await blockBytesWith({ type: FUSE, frsize: 512 })).toBe(512)
    expect(await blockBytesWith({ type: NFS, frsize: 2 ** 20 })).toBe(2 ** 20)
  })

  it('is measured in its own blocks even if Node.js does not tell their size', async () => {
    expect(await blockBytesWith({ type: NFS })).toBe(statfsSync(tmpdir()).bsize)
  })

  it('is judged by its type if the program stat is missing too', async () => {
    vi.stubEnv('PATH', join(tmpdir(), 'cordillera-missing'))
    onTestFinished(() => void vi.unstubAllEnvs())
    expect([await blockBytesWith({ type: FUSE }), await blockBytesWith({ type: NFS })]).toEqual([4_096, 2 ** 20])
  })
})
