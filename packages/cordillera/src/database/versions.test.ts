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
  expect(await db.keyspaces()).toEqual([{ name: 'default', spread: false }])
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
