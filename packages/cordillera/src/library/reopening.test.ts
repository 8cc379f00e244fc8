import { cpSync, readdirSync, statSync } from 'node:fs'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { scratchPath } from '../testing/scratch-path.js'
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

it('skips no time when a database is opened after a crash', async () => {
  const [db, crashed] = [open(scratchPath(), { exclusive: true }), scratchPath()]
  onTestFinished(() => db.close())
  await db.put('key', 'value', { ttl: 600_000 })
  cpSync(db.location, crashed, { recursive: true })
  const next = open(crashed)
  onTestFinished(() => next.close())
  await next.open()
  expect(next.getSync('key')).toBe('value')
  await next.put('key', 'later')
  expect((await next.getEntry('key'))!.version / 1_000 - Date.now()).toBeLessThan(10)
})

it('takes less than 5 MB for one key, with its next log segment and its ballast', async () => {
  const path = scratchPath()
  const sizeOf = (name: string): number => statSync(join(path, name), { throwIfNoEntry: false })?.size ?? 0
  for (let i = 0; i < 2; i++) {
    const db = open(path)
    await db.put('key', 'value')
    const isPrepared = (): boolean => sizeOf('log/raft-log-2') >= 256 << 10 && sizeOf('reserved-space') > 0
    await expect.poll(isPrepared, { timeout: 20_000 }).toBe(true)
    await db.close()
    const names = readdirSync(path, { recursive: true, encoding: 'utf8' })
    expect(names.reduce((sum, name) => sum + sizeOf(name), 0)).toBeLessThan(5e6)
  }
})
