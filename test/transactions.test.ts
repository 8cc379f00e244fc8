import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { type Cordillera, open } from 'cordillera'
import { expect, test } from 'vitest'
import { afterTest, scratchDirectory } from './support/scratch.ts'

function database(): Cordillera<string, number> {
  const db = open<string, number>(join(scratchDirectory(), 'db'), { valueEncoding: 'json' })
  afterTest(() => db.close())
  return db
}

test('a transaction reads one snapshot plus its own writes, which stay private until it commits', async () => {
  const db = database()
  const [sub, same] = [db.sublevel<string, number>('sub', { valueEncoding: 'json' }), { valueEncoding: 'json' }]
  await db.batch(['a', 'b', 'c', 'd'].map((key, i) => ({ type: 'put' as const, key, value: i })))
  const events: unknown[] = []
  db.on('write', (operations) =>
    events.push(...operations.map(({ type, key }: { type: string; key: string }) => `${type} ${key}`)),
  )
  const result = await db.transaction(
    async (tx) => {
      await tx.put('b', 10)
      await tx.batch([
        { type: 'del', key: 'c' },
        { type: 'put', key: 'bb', value: 11 },
        { type: 'put', key: 'of the database’s sublevel', value: 12, sublevel: sub as never },
      ])
      await tx.sublevel<string, number>('sub', same).put('of its own', 13)
      await db.put('a', 99)
      const iterator = tx.iterator({ lt: 'z', gte: 'a' })
      await tx.put('e', 14)
      expect(await iterator.all()).toEqual([
        ['a', 0],
        ['b', 10],
        ['bb', 11],
        ['d', 3],
      ])
      expect(await tx.keys({ reverse: true, limit: 2 }).all()).toEqual(['e', 'd'])
      expect([await tx.get('a'), await tx.getMany(['b', 'c', 'e']), await tx.has('c')]).toEqual([
        0,
        [10, undefined, 14],
        false,
      ])
      const entryOf = (key: string) => tx.getEntry(key, { sublevel: sub })
      expect([await entryOf('of its own'), await entryOf('b')]).toEqual([{ value: 13, version: 0 }, undefined])
      expect([await db.get('b'), await sub.keys().all()]).toEqual([1, []])
      expect(events).toEqual(['put a'])
      return 'returned'
    },
    { isolation: 'snapshot' },
  )
  expect(result).toBe('returned')
  expect(await db.iterator({ gte: 'a' }).all()).toEqual([
    ['a', 99],
    ['b', 10],
    ['bb', 11],
    ['d', 3],
    ['e', 14],
  ])
  expect(await sub.values().all()).toEqual([13, 12])
  expect(events).toContain('put b')
})

test('a transaction that throws writes nothing, and transactions do not nest', async () => {
  const db = database()
  const failure = new Error('no')
  const attempt = db.transaction(async (tx) => {
    await tx.put('a', 1)
    throw failure
  })
  await expect(attempt).rejects.toBe(failure)
  let kept: typeof db | undefined
  await db.transaction((tx) => {
    kept = tx
  })
  await expect(kept!.put('a', 1)).rejects.toMatchObject({ code: 'LEVEL_DATABASE_NOT_OPEN' })
  for (const use of [(tx: typeof db) => tx.transaction(() => {}), (tx: typeof db) => tx.compactRange('a', 'b')]) {
    await expect(db.transaction(use)).rejects.toMatchObject({ code: 'LEVEL_NOT_SUPPORTED' })
  }
  await expect(db.transaction(() => {}, { isolation: 'none' as never })).rejects.toMatchObject({ code: 'BAD_REQUEST' })
  expect(await db.keys().all()).toEqual([])
})

test('a batch that is too large ends its transaction', async () => {
  const db = database()
  const large = Array.from({ length: 135 }, (_, i) => {
    return { type: 'put' as const, key: `${i}`, value: 'x'.repeat(1_000_000), valueEncoding: 'utf8' }
  })
  const outcome = db.transaction(async (tx) => {
    await tx.put('before', 1)
    await expect(tx.batch(large as never)).rejects.toMatchObject({ code: 'BATCH_TOO_LARGE' })
    await tx.put('after', 2)
  })
  await expect(outcome).rejects.toMatchObject({ code: 'BATCH_TOO_LARGE' })
  expect(await db.keys().all()).toEqual([])
})

test('no update is lost', async () => {
  const db = database()
  await db.put('counter', 0)
  const increment = (): Promise<void> => db.transaction(async (tx) => tx.put('counter', (await tx.get('counter'))! + 1))
  const ended = await Promise.allSettled(Array.from({ length: 30 }, increment))
  const failures = ended.flatMap((one) => (one.status === 'rejected' ? [one.reason.code] : []))
  // On a slow machine, a transaction may keep conflicting until its retries time out.
  expect(failures.filter((code) => code !== 'TRANSACTION_CONFLICT')).toEqual([])
  expect(await db.get('counter')).toBe(30 - failures.length)
})

test('snapshot isolation allows write skew, and the default prevents it', async () => {
  const db = database()
  for (const isolation of ['snapshot', undefined] as const) {
    await db.batch([
      { type: 'put', key: 'alice', value: 1 },
      { type: 'put', key: 'bob', value: 1 },
    ])
    /** A doctor may go off duty only if the other one stays. */
    const leave = (who: string, meanwhile: () => Promise<void>): Promise<void> =>
      db.transaction(
        async (tx) => {
          const onDuty = await tx.getMany(['alice', 'bob'])
          await meanwhile()
          if (onDuty[0]! + onDuty[1]! > 1) await tx.put(who, 0)
        },
        { isolation },
      )
    let hasLeft = false
    await leave('alice', async () => {
      if (!hasLeft) await leave('bob', async () => {})
      hasLeft = true
    })
    expect(await db.getMany(['alice', 'bob'])).toEqual(isolation === 'snapshot' ? [0, 0] : [1, 0])
  }
})

test('a serializable transaction detects phantoms', async () => {
  const db = database()
  let runs = 0
  await db.transaction(
    async (tx) => {
      const found = await tx.keys({ gte: 'item:', lt: 'item;' }).all()
      if (runs++ === 0) await db.put('item:1', 1)
      await tx.put('items', found.length)
    },
    { isolation: 'serializable' },
  )
  expect([runs, await db.get('items')]).toEqual([2, 1])
})

test('a key that was created and deleted concurrently causes a conflict', async () => {
  const db = database()
  let runs = 0
  await db.transaction(async (tx) => {
    expect(await tx.get('lock')).toBeUndefined()
    if (runs++ === 0) {
      await db.put('lock', 1)
      await db.del('lock')
    }
    await tx.put('lock', 2)
  })
  expect([runs, await db.get('lock')]).toEqual([2, 2])
})

test('an earlier clear() does not delete the writes of a transaction', async () => {
  const db = database()
  const keys = Array.from({ length: 12_000 }, (_, i) => `${i}`.padStart(5, '0'))
  await db.batch(keys.map((key) => ({ type: 'put' as const, key, value: 0 })))
  const clearing = db.clear()
  await db.transaction((tx) => tx.put(keys[keys.length - 1]!, 1))
  await clearing
  expect(await db.iterator().all()).toEqual([[keys[keys.length - 1], 1]])
})

test('a transaction that waits to retry keeps the process alive', async () => {
  const script = `
    import { open } from 'cordillera'
    const db = open(${JSON.stringify(join(scratchDirectory(), 'db'))})
    // Bound here, the write does not count as one of the transaction's function.
    const writeAsOthers = (await import('node:async_hooks')).AsyncResource.bind(() => db.put('a', 'of others'))
    let runs = 0
    await db.transaction(async (tx) => {
      if (runs++ < 4) await writeAsOthers()
      await tx.put('a', 'own')
    })
    console.log(runs, await db.get('a'))`
  const run = promisify(execFile)(process.execPath, ['--input-type=module', '--eval', script], {
    cwd: import.meta.dirname,
  })
  expect((await run).stdout).toBe('5 own\n')
})

test('writes in a transaction reject ifVersion', async () => {
  const db = database()
  const refused = expect.objectContaining({ code: 'BAD_REQUEST' })
  await expect(db.transaction((tx) => tx.del('a', { ifVersion: 0 }))).rejects.toEqual(refused)
  const put = { type: 'put', key: 'a', value: 1, ifVersion: 0 } as const
  await expect(db.transaction((tx) => tx.batch([put]))).rejects.toEqual(refused)
  expect(await db.get('a')).toBeUndefined()
})
