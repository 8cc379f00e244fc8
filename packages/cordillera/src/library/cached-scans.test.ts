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

it.each([false, true])(
  'cached JSON is whole beside other text, expired rows and writes (reverse: %s)',
  async (reverse) => {
    const { db } = await openCached()
    const docs = db.sublevel<string, unknown>('docs', { valueEncoding: 'json' })
    const keyOf = (i: number): string => `${1_000 + i}`
    const rows = Array.from({ length: 120 }, (_, i): [string, unknown] => [
      keyOf(i),
      { text: (i === 70 ? 'é' : 'x').repeat(i) },
    ])
    await docs.batch(rows.map(([key, value], i) => ({ type: 'put', key, value, ...(i % 7 === 0 && { expiresAt: 1 }) })))
    await db.close()
    await db.open()
    await docs.open()
    await docs.values().all()
    await docs.put(keyOf(10), 'new')
    rows[10]![1] = 'new'
    const live = rows.filter((_, i) => i % 7 !== 0)
    if (reverse) live.reverse()
    for (const [at, [key]] of live.entries()) {
      const scanned = await docs.iterator({ [reverse ? 'lte' : 'gte']: key, reverse, limit: 12 }).all()
      expect(scanned).toEqual(live.slice(at, at + 12))
    }
  },
)

it('no loop over an iterator keeps the event loop from turning', async () => {
  const { db } = await openCached()
  const untilTurn = async (read: () => Promise<unknown>): Promise<void> => {
    let hasTurned = false
    setImmediate(() => {
      hasTurned = true
    })
    for (let reads = 0; !hasTurned; reads++) {
      expect(reads).toBeLessThan(10_000)
      await read()
    }
  }
  await untilTurn(() => db.keys().all())
  await untilTurn(() => db.keys({ limit: 0 }).all())
  await using iterator = db.keys()
  const loop = iterator[Symbol.asyncIterator]()
  for (const read of [() => iterator.next(), () => loop.next()]) {
    await untilTurn(() => {
      iterator.seek('b')
      return read()
    })
  }
  await untilTurn(() => iterator.nextv(10))
})
