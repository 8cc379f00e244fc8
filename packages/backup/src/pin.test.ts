import { CordilleraError } from '@cordillera/base'
import { expect, it } from 'vitest'
import { verifyBackups } from './catalog.js'
import { type RestoreRequest, restoreBackup } from './restore.js'
import { BackupFixture, type FakeMvccStore, LOCATION } from './testing/fake-mvcc-store.js'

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

/** Fails a restore after its first write. */
async function interrupt(fixture: BackupFixture, target: FakeMvccStore, request: Partial<RestoreRequest> = {}) {
  const before = target.items.length
  target.onCall = (name) => name === 'write' && target.items.length > before && Promise.reject(new Error('interrupted'))
  await expect(fixture.restore(target, request)).rejects.toThrow('interrupted')
  target.onCall = () => {}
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

it('keep spares the backup of an interrupted restore until one into that target covers its keys', async () => {
  const { fixture, path, survivesKeep, target } = await afterMistake()
  await interrupt(fixture, target)
  await fixture.pass(60 * HOUR_MS)
  await expect(fixture.restore(target, {}, path)).rejects.toMatchObject({ code: 'CONFLICT' })
  await fixture.restore(target, { existing: 'replace', isDryRun: true }, path)
  await fixture.restore(target, { existing: 'replace', part: { keyspace: 'k', prefix: 'a' } }, path)
  await fixture.restore(fixture.source, {}, path)
  expect(await survivesKeep()).toBe(true)
  await fixture.restore(target, { existing: 'replace' })
  expect(await survivesKeep()).toBe(false)
})

it('a restore that has written nothing, or only to a staged store, is not remembered', async () => {
  const { fixture, path, survivesKeep, target } = await afterMistake()
  target.onCall = (name) => name === 'write' && Promise.reject(new Error('refused'))
  await expect(fixture.restore(target)).rejects.toThrow('refused')
  target.onCall = (name) => name === 'write' && target.items.length > 0 && Promise.reject(new Error('interrupted'))
  const staged = restoreBackup(fixture.host, path, (use) => use(target, { isStaged: true }), SLOWLY)
  await expect(fixture.settle(staged)).rejects.toThrow('interrupted')
  await fixture.pass(25 * HOUR_MS)
  expect(await survivesKeep()).toBe(false)
})

it('the repetition of a part ends the conflict, which never concerned other keys', async () => {
  const { fixture, path } = await afterMistake()
  const request = { part: { keyspace: 'k', prefix: '' }, toKeyspace: 'old', existing: 'replace' } as const
  await interrupt(fixture, fixture.source, request)
  await fixture.backUp()
  await expect(fixture.restore(fixture.source, { existing: 'keep' })).rejects.toMatchObject({ code: 'CONFLICT' })
  await fixture.restore(fixture.source, { existing: 'replace', part: request.part })
  await fixture.restore(fixture.source, request, path)
  await fixture.restore(fixture.source, { existing: 'keep' })
})

it('the pin of a release without marks stands for an unfinished restore', async () => {
  const { fixture, path } = await afterMistake()
  await fixture.host.files.write(`${path}/restoring-${fixture.clock.wallMs()}-123`, new Uint8Array())
  await fixture.pass(HOUR_MS)
  await fixture.backUp()
  await expect(fixture.restore(fixture.source)).rejects.toMatchObject({ code: 'CONFLICT' })
  await fixture.restore(fixture.source, {}, path)
  await fixture.restore(fixture.source, { existing: 'keep' })
})

it.each([1, 60])('a repetition after %i h does not take a backup of the half-restored target', async (hours) => {
  const { fixture, path, saved } = await afterMistake()
  const { source } = fixture
  await interrupt(fixture, source)
  await fixture.pass(hours * HOUR_MS)
  await fixture.backUp()
  const refusal = { code: 'CONFLICT', message: expect.stringContaining(path) }
  await expect(fixture.restore(source, { existing: 'replace' })).rejects.toMatchObject(refusal)
  expect(await fixture.restored()).toEqual(source.dump())
  await fixture.restore(source, { existing: 'replace' }, path)
  expect(source.dump()).toEqual(saved)
  await fixture.backUp()
  expect(await fixture.restore(source, { existing: 'replace' })).toMatchObject({ kept: 5 })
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
