import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { open } from './open.js'

it('skips no time when a database is closed and opened again', async () => {
  const path = await mkdtemp(join(tmpdir(), 'cordillera-reopening-'))
  onTestFinished(() => rm(path, { recursive: true, force: true }))
  for (let i = 0; i < 3; i++) {
    const db = open(path)
    await db.put('key', 'value')
    const { version } = (await db.getEntry('key'))!
    const aheadMs = version / 1_000 - Date.now()
    await db.close()
    expect(aheadMs).toBeLessThan(100)
  }
})
