import type { Buffer } from 'node:buffer'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { open, restore } from '../index.js'

const ROWS: [string, string][] = ['a', 'b', 'c', 'd'].map((key) => [key, `the value of ${key}`])

/** A database whose rows are in the row cache. `compactRange` flushes the memtable. */
async function openCached() {
  const root = mkdtempSync(join(tmpdir(), 'cordillera-cached-scans-'))
  const db = open(join(root, 'db'))
  onTestFinished(() => db.close().then(() => rmSync(root, { recursive: true })))
  await db.batch(ROWS.map(([key, value]) => ({ type: 'put', key, value })))
  await db.close()
  await db.open()
  const expectRows = async (rows: readonly (readonly string[])[]): Promise<void> => {
    expect(await db.iterator().all()).toEqual(rows)
    await db.compactRange('a', 'z')
    expect(await db.iterator().all()).toEqual(rows)
    expect(await db.iterator({ reverse: true }).all()).toEqual(rows.toReversed())
  }
  await expectRows(ROWS)
  return { db, backups: join(root, 'backups'), expectRows }
}

it('cached scans see a clear and a restore, and an older snapshot sees neither', async () => {
  const { db, backups, expectRows } = await openCached()
  await db.backup(backups)
  await db.clear({ gte: 'b', lt: 'd' })
  await expectRows([ROWS[0]!, ROWS[3]!])
  const snapshot = db.snapshot()
  expect(await db.keys({ snapshot }).all()).toEqual(['a', 'd'])
  await restore(backups, db, { existing: 'keep' })
  expect(await db.keys({ snapshot }).all()).toEqual(['a', 'd'])
  await snapshot.close()
  await expectRows(ROWS)
})

it.each(['buffer', 'view'])('changing a scanned %s does not change the cache', async (valueEncoding) => {
  const { db, expectRows } = await openCached()
  for (const value of await db.values<string, Uint8Array>({ valueEncoding }).all()) value.fill(0)
  await expectRows(ROWS)
})

it('a decoder that changes its input does not change the cache', async () => {
  const { db, expectRows } = await openCached()
  const valueEncoding = {
    name: 'wiping',
    format: 'buffer',
    encode: (bytes: Buffer) => bytes,
    decode: (bytes: Buffer) => bytes.fill(0),
  } as const
  await db.values({ valueEncoding }).all()
  await expectRows(ROWS)
})
