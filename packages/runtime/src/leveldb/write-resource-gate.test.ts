import { Buffer } from 'node:buffer'
import { silentLogger } from '@cordillera/base'
import { expect, it, vi } from 'vitest'
import { freeBytesAt } from '../platform/volume.js'
import { scratchPath } from '../testing/scratch-path.js'
import { ClassicLevelEngine } from './classic-level-engine.js'

vi.mock('../platform/volume.js', { spy: true })

it('keeps a batch from LevelDB until the disk has room for it, even while closing', async () => {
  const warn = vi.fn()
  const engine = await ClassicLevelEngine.open(scratchPath(), { mayCreate: true, logger: { ...silentLogger, warn } })
  engine.waitForResources(true)
  vi.mocked(freeBytesAt).mockReturnValue(100_000)
  const batch = engine.batch()
  batch.put('key', Buffer.alloc(100_000))
  const written = batch.write()
  await expect.poll(() => vi.mocked(freeBytesAt).mock.calls.length).toBeGreaterThan(1)
  expect([engine.get('key'), warn.mock.calls]).toEqual([undefined, [['state-waiting', { lacking: 'space' }]]])
  vi.mocked(freeBytesAt).mockReturnValue(1_000_000)
  await written
  expect(engine.get('key')).toHaveLength(100_000)

  vi.mocked(freeBytesAt).mockReturnValue(0)
  const last = engine.batch()
  last.delete('key')
  const refused = last.write()
  engine.waitForResources(false)
  await expect(refused).rejects.toMatchObject({ code: 'DISK_FULL' })
  expect(engine.get('key')).toBeDefined()
  await engine.close()
})
