import { CordilleraError } from '@cordillera/base'
import { expect, it } from 'vitest'
import { verifyBackups } from './catalog.js'
import { restoreBackup } from './restore.js'
import { BackupFixture, LOCATION } from './testing/fake-mvcc-store.js'

const HOUR_MS = 3_600_000

/** One backup with five chunks, of a database that has lost its entries since. */
async function afterMistake() {
  const fixture = new BackupFixture()
  const keys = [...'abcde'].map((key) => `k\0${key}`)
  fixture.source.boundaries = keys.slice(1)
  for (const key of keys) fixture.source.set({ [key]: 'v'.repeat(1_000) })
  const [{ path }, saved] = [await fixture.backUp(), fixture.source.dump()]
  for (const key of keys) fixture.source.set({ [key]: null })
  const survivesKeep = () => fixture.backUp({ keep: 1 }).then(() => fixture.host.paths.has(path))
  return { fixture, path, saved, survivesKeep, target: fixture.newStore() }
}

const SLOWLY = { part: null, existing: 'refuse', isDryRun: false, bytesPerSecMax: 1_000 } as const

it('keep spares a backup while it is restored, however long that takes', async () => {
  const { fixture, path, saved, survivesKeep, target } = await afterMistake()
  const restoring = restoreBackup(fixture.host, path, target, { ...SLOWLY, bytesPerSecMax: 0.03 })
  await fixture.pass(30 * HOUR_MS)
  expect(await survivesKeep()).toBe(true)
  await fixture.settle(restoring)
  expect([target.dump(), await survivesKeep(), fixture.clock.pendingTimers]).toEqual([saved, false, 0])
})

it('keep spares the backup of an interrupted restore for a day, and not that of a refused one', async () => {
  const { fixture, path, survivesKeep, target } = await afterMistake()
  target.onCall = (name) => name === 'write' && target.items.length > 0 && Promise.reject(new Error('interrupted'))
  await expect(fixture.restore(target, {}, path)).rejects.toThrow('interrupted')
  await fixture.pass(23 * HOUR_MS)
  expect(await survivesKeep()).toBe(true)
  await expect(fixture.restore(target, {}, path)).rejects.toMatchObject({ code: 'CONFLICT' })
  await fixture.pass(2 * HOUR_MS)
  expect(await survivesKeep()).toBe(false)
})

it('the repetition of a restore does not take a backup of the half-restored target', async () => {
  const { fixture, path, saved } = await afterMistake()
  const { source } = fixture
  const before = source.items.length
  source.onCall = (name) => name === 'write' && source.items.length > before && Promise.reject(new Error('interrupted'))
  await expect(fixture.restore(source)).rejects.toThrow('interrupted')
  source.onCall = () => {}
  await fixture.pass(HOUR_MS)
  await fixture.backUp()
  const refusal = { code: 'CONFLICT', message: expect.stringContaining(path) }
  await expect(fixture.restore(source, { existing: 'replace' })).rejects.toMatchObject(refusal)
  expect(await fixture.restored()).toEqual(source.dump())
  await fixture.restore(source, { existing: 'replace' }, path)
  expect(source.dump()).toEqual(saved)
})

it('an interrupted restore of an older backup does not prevent one of the newest', async () => {
  const { fixture, path } = await afterMistake()
  const { source } = fixture
  await fixture.backUp()
  await fixture.pass(HOUR_MS)
  const before = source.items.length
  source.onCall = (name) => name === 'write' && source.items.length > before && Promise.reject(new Error('interrupted'))
  await expect(fixture.restore(source, {}, path)).rejects.toThrow('interrupted')
  source.onCall = () => {}
  await fixture.restore(source, { existing: 'replace' })
  expect(source.dump()).toEqual([])
})

it('a restore from a read-only mount finishes although its backup is deleted', async () => {
  const { fixture, path, saved, survivesKeep, target } = await afterMistake()
  fixture.host.onCall = (name, file) =>
    name === 'write' && file.startsWith(path) && Promise.reject(new CordilleraError('CONFIG_INVALID'))
  const restoring = restoreBackup(fixture.host, path, target, SLOWLY)
  await fixture.pass(100)
  expect(await survivesKeep()).toBe(false)
  await fixture.settle(restoring)
  expect([target.dump(), fixture.host.held.size]).toEqual([saved, 0])
})

it('verify does not take a backup that keep deletes meanwhile for a damaged one', async () => {
  const { fixture, survivesKeep } = await afterMistake()
  await fixture.backUp({}, fixture.newStore())
  const verifying = verifyBackups(fixture.host, LOCATION, { bytesPerSecMax: 1_000 })
  await fixture.pass(100)
  expect(await survivesKeep()).toBe(false)
  expect(await fixture.settle(verifying)).toMatchObject({ backups: 1, problems: [] })
})
