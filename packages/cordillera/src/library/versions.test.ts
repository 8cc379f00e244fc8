import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, expect, it } from 'vitest'
import { open } from '../index.js'

const path = mkdtempSync(join(tmpdir(), 'cordillera-versions-'))
const db = open(path)
afterAll(async () => {
  await db.close()
  rmSync(path, { recursive: true })
})

it('a transaction keeps an expiry, and scans and watches report it', async () => {
  await db.transaction((tx) => tx.put('t', '1', { ttl: 600_000 }))
  const { expiresAt, version } = (await db.getEntry('t'))!
  expect(expiresAt).toBe(Math.ceil(version / 1_000) + 600_000)
  const watch = db.watch({ key: 't' })
  await db.transaction(async (tx) => tx.put('t', '2', { expiresAt: (await tx.getEntry('t'))!.expiresAt }))
  expect((await watch.next()).value?.events).toEqual([{ type: 'put', key: 't', value: '2', expiresAt }])
  await watch.close()
  const entries = []
  for await (const entry of db.entries()) entries.push(entry)
  expect(entries).toMatchObject([{ key: 't', value: '2', expiresAt }])
  expect(await db.keyspaces()).toEqual([{ name: 'default', hashed: false }])
})

it('every kind of write reports its version', async () => {
  let version = 0
  const onVersion = (written: number): void => {
    version = written
  }
  for (const write of [
    () => db.put('v', '', { onVersion }),
    () => db.batch([{ type: 'put', key: 'v', value: '' }], { onVersion }),
    () => db.batch().put('v', '').write({ onVersion }),
    () => db.transaction((tx) => tx.put('v', ''), { onVersion }),
  ]) {
    await write()
    expect((await db.getEntry('v'))?.version).toBe(version)
  }
})

it('a failed check names its key, even if an earlier condition expects another version', async () => {
  await db.batch([
    { type: 'put', key: 'a', value: '' },
    { type: 'put', key: 'b', value: '' },
  ])
  const { version } = (await db.getEntry('b'))!
  const put = { type: 'put', key: 'new', value: '', ifVersion: 0 } as const
  const refused = { code: 'VERSION_MISMATCH', details: { key: 'b', version } }
  await expect(db.batch([{ type: 'check', key: 'b', ifVersion: 0 }, put])).rejects.toMatchObject(refused)
  await expect(db.batch([{ type: 'check', key: 'b', ifVersion: 0 }])).rejects.toMatchObject(refused)
  await db.batch([{ type: 'check', key: 'b', ifVersion: version }, put])
  expect(await db.getEntry('b')).toEqual({ value: '', version })
})

it('a check is refused where it is not supported, and never deletes its key', async () => {
  const sublevel = db.sublevel('checked')
  await Promise.all([db.put('c', '1'), sublevel.put('c', '1')])
  const refused = { code: 'BAD_REQUEST' }
  for (const level of [db, sublevel] as unknown as (typeof db)[]) {
    const entry = (await level.getEntry('c'))!
    const check = { type: 'check', key: 'c', ifVersion: entry.version } as const
    const chained = level.batch()
    expect(() => chained.del('c', check)).toThrow('cannot have the type "check"')
    expect(() => chained.put('c', '2', check)).toThrow('cannot have the type "check"')
    await chained.write()
    await expect(level.del('c', check)).rejects.toMatchObject(refused)
    await expect(level.transaction((tx) => tx.batch([check]))).rejects.toMatchObject(refused)
    for (const extra of [{ ifVersion: undefined }, { value: '1' }, { ttl: 5 }])
      await expect(level.batch([{ ...check, ...extra } as never])).rejects.toMatchObject(refused)
    await level.batch([check])
    await level.batch([check, { type: 'put', key: 'd', value: '' }])
    expect(await level.getEntry('c')).toEqual(entry)
  }
  const retype = (operation: object): void => void Object.assign(operation, { type: 'check' })
  db.hooks.prewrite.add(retype)
  await expect(db.put('c', '2')).rejects.toMatchObject(refused)
  db.hooks.prewrite.delete(retype)
  expect(await db.get('c')).toBe('1')
})

it.each([false, true])('every write on a sublevel honours onVersion and expiresAt (hook: %s)', async (hasHook) => {
  const level = db.sublevel('outer').sublevel(`hook-${hasHook}`)
  if (hasHook) level.hooks.prewrite.add(() => {})
  let [version, expiresAt] = [0, 4_102_444_800_000]
  const onVersion = (written: number): void => {
    version = written
  }
  const put = { type: 'put', key: 'k', value: '' } as const
  for (const write of [
    () => level.put('k', '', { expiresAt, onVersion }),
    () => db.put('k', '', { sublevel: level, expiresAt, onVersion }),
    () => level.batch([{ ...put, expiresAt }], { onVersion }),
    () => level.batch([put], { expiresAt, onVersion } as object),
    () => level.batch().put('k', '', { expiresAt }).write({ onVersion }),
    () => level.transaction((tx) => tx.put('k', '', { expiresAt }), { onVersion }),
    () => level.transaction((tx) => tx.batch([{ ...put, expiresAt }]), { onVersion }),
    () => level.transaction((tx) => tx.batch().put('k', '', { expiresAt }).write(), { onVersion }),
  ]) {
    expiresAt++
    await write()
    expect(await level.getEntry('k'), String(write)).toEqual({ value: '', version, expiresAt })
  }
  for (const write of [
    () => level.batch([{ ...put, onVersion: () => {} } as never], { onVersion }),
    () => level.transaction((tx) => tx.put('k', '', { onVersion })),
    () => level.transaction((tx) => tx.batch([put], { onVersion })),
    () => level.transaction((tx) => tx.batch().del('k').write({ onVersion })),
    () => level.del('k', { expiresAt } as object),
  ]) {
    await expect(write(), String(write)).rejects.toMatchObject({ code: 'BAD_REQUEST' })
  }
  const before = version
  await level.del('k', { onVersion })
  expect(version).toBeGreaterThan(before)
})

it('entries() takes its snapshot when it is called, and checks its options', async () => {
  const level = db.sublevel('entries')
  await level.put('a', '1')
  const entries = level.entries()
  await level.put('a', '2')
  expect(await entries.all()).toMatchObject([{ key: 'a', value: '1' }])
  expect(() => level.entries('a' as never)).toThrow('must be an object')
})
