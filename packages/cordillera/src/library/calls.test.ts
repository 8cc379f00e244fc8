import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { TransactionView } from '@cordillera/router'
import { afterAll, beforeEach, expect, it, vi } from 'vitest'
import { type Cordillera, destroy, importLevel, open, repair } from '../index.js'

const path = mkdtempSync(join(tmpdir(), 'cordillera-calls-'))
const opened: Cordillera[] = []
let db: Cordillera

beforeEach(() => {
  db = open(path, { keyspace: `k${opened.length}` })
  opened.push(db)
})
afterAll(async () => {
  await Promise.all(opened.map((each) => each.close()))
  rmSync(path, { recursive: true })
})

const coded = (code: string, text = '') => expect.objectContaining({ code, message: expect.stringContaining(text) })
const puts = (...keys: string[]) => keys.map((key) => ({ type: 'put' as const, key, value: key }))

it('prefix narrows iterators and clear, also in nested sublevels and transactions', async () => {
  const nested = db.sublevel('a').sublevel('b', { keyEncoding: 'hex' })
  await nested.batch(puts('fe', 'ff', 'ff00', 'ffff'))
  await db.batch(puts('a', 'b1', 'b2', 'c'))
  expect(await nested.keys({ prefix: 'ff', lt: 'ffff', reverse: true }).all()).toEqual(['ff00', 'ff'])
  expect(await db.values({ prefix: 'b', gt: 'b1' }).all()).toEqual(['b2'])
  await db.transaction((tx) => tx.sublevel(nested).clear({ prefix: 'ff' }))
  await db.clear({ prefix: 'b' })
  expect(await db.values().all()).toEqual(['fe', 'a', 'c'])
  expect(await db.approximateSize({ prefix: 'none' })).toBe(0)
})

it('concurrent calls of clear in a transaction delete each key once', async () => {
  await db.batch(puts(...Array.from({ length: 50 }, (_, i) => `${i}`)))
  const writeAll = vi.spyOn(TransactionView.prototype, 'writeAll')
  await db.transaction((tx) => Promise.all(Array.from({ length: 200 }, () => tx.clear())))
  const deletes = writeAll.mock.calls.flatMap(([writes]) => writes)
  writeAll.mockRestore()
  expect([deletes.length, await db.keys().all()]).toEqual([50, []])
})

it.each<[string, (options: never) => Promise<unknown>, unknown]>([
  ['did you mean "ttl"', (options) => db.put('k', 'v', options), { ttlMs: 1 }],
  ['no option "ttl"', (options) => db.sublevel('s').del('k', options), { ttl: 1 }],
  ['no option "ttl"', (options) => db.batch().put('k', 'v').write(options), { ttl: 1 }],
  ['"ifVersion"', (operation) => db.batch([operation]), { type: 'del', key: 'k', ifversion: 1 }],
  ['did you mean "prefix"', (options) => db.clear(options), { prefxi: 'a' }],
  ['did you mean "gte"', (options) => db.clear(options), { from: 'a' }],
  ['whole bytes', (options) => db.clear(options), { prefix: 'a', keyEncoding: 'hex' }],
  ['whole bytes', (options) => db.mirror(options), { prefix: 'YWJjZ', keyEncoding: 'base64' }],
  ['did you mean "prefix"', (options) => db.compactRange(options), { prefx: 'a' }],
  ['all() has no option "limit"', (options) => db.keys().all(options), { limit: 1 }],
  ['nextv() has no option', (options) => db.sublevel('s').values().nextv(1, options), { prefix: 'a' }],
  ['seek() has no option', async (options) => db.iterator().seek('a', options), { reverse: true }],
  ['entries() must be an object', async (options) => db.entries(options), 'a'],
  ['keyspaces() has no option', (options) => db.keyspaces(options), { prefix: 'a' }],
  ['destroy() has no option', (options) => Reflect.apply(destroy, null, [path, options]), { keyspace: 'a' }],
  ['repair() has no option', (options) => Reflect.apply(repair, null, [path, options]), { dryRun: true }],
  ['importLevel() has no option', (options) => importLevel(path, db, options), { prefix: 'a' }],
  ['target is a path', (options) => importLevel(path, db, options), { keyspace: 'other' }],
  ['must be an object', (options) => db.clear(options), 'a'],
  ['limit must be', (options) => db.clear(options), { limit: '1' }],
  ['"isolation"', (options) => db.transaction(() => {}, options), { isolaton: 'serializable' }],
])('a refused option says: %s', async (text, call, options) => {
  await db.open()
  await expect(call(options as never)).rejects.toEqual(coded('BAD_REQUEST', text))
})

it('an abort is an unknown outcome only once a write has begun', async () => {
  await expect(db.put('a', '1', { signal: AbortSignal.abort() })).rejects.toEqual(coded('LEVEL_ABORTED'))
  const [write, transaction] = [new AbortController(), new AbortController()]
  const written = db.put('b', '1', { signal: write.signal })
  write.abort()
  await expect(written).rejects.toEqual(coded('OUTCOME_UNKNOWN'))
  const run = (tx: Cordillera) => tx.put('a', '1').then(() => transaction.abort())
  await expect(db.transaction(run, { signal: transaction.signal })).rejects.toEqual(coded('LEVEL_ABORTED'))
  expect(await db.has('a')).toBe(false)
})

it('a sublevel keeps its encoding and hook on every way into a transaction', async () => {
  const users = db.sublevel<string, object>('users', { valueEncoding: 'json' })
  const index = db.sublevel('index')
  users.hooks.prewrite.add(({ key }, batch) => batch.add({ type: 'put', sublevel: index, key, value: '' }))
  await db.transaction(async (tx) => {
    await tx.sublevel<string, object>('users', {}).put('a', {})
    await tx.sublevel(users).put('b', {})
    await tx.put('c', {}, { sublevel: users })
  })
  await users.transaction((tx) => tx.put('d', {}))
  expect(await users.values().all()).toEqual([{}, {}, {}, {}])
  expect(await index.keys().all()).toEqual(['a', 'b', 'c', 'd'])
  expect(await users.getEntry('a')).toMatchObject({ value: {} })
})

it('a nested sublevel has checks, onVersion and entries', async () => {
  const nested = db.sublevel('a').sublevel('b')
  let version = 0
  await nested.batch(puts('k'), { onVersion: (written) => (version = written) })
  const stale = nested.batch([{ type: 'check', key: 'k', ifVersion: 0 }, ...puts('l')])
  await expect(stale).rejects.toEqual(coded('VERSION_MISMATCH'))
  await nested.batch([{ type: 'check', key: 'k', ifVersion: version }])
  const entries: object[] = []
  for await (const entry of nested.entries()) entries.push(entry)
  expect(entries).toEqual([{ key: 'k', value: 'k', version }])
})

it('entries reads the snapshot of its call, and has the methods of an iterator', async () => {
  await db.batch(puts('a', 'b', 'c'))
  await db.put('d', 'd', { ttl: 600_000 })
  const expected = await Promise.all([...'abcd'].map(async (key) => ({ key, ...(await db.getEntry(key)) })))
  const entries = db.entries()
  await db.clear()
  expect([await entries.next(), ...(await entries.nextv(2))]).toEqual(expected.slice(0, 3))
  entries.seek('b')
  expect(await entries.all()).toEqual(expected.slice(1))
})

it('calls on new sublevels of a transaction take effect in the order of the calls', async () => {
  const reads = await db.transaction((tx) => {
    void tx.sublevel('s').sublevel('t').put('a', 'first')
    void tx.put('!s!!t!a', 'second')
    const before = tx.sublevel('s').values().all()
    const absent = tx.get('!s!b')
    void tx.sublevel('s').batch().put('b', 'chained').write()
    return Promise.all([before, absent, tx.get('!s!b'), tx.values().all()])
  })
  expect(reads).toEqual([['second'], undefined, 'chained', ['second', 'chained']])
  await db.transaction((tx) => {
    void tx.sublevel('s').put('c', 'cleared')
    void tx.clear()
  })
  expect(await db.keys().all()).toEqual([])
})

it('the sublevels of a transaction close with it', async () => {
  const [tx, view] = await db.transaction((tx) => [tx, tx.sublevel('s').sublevel('t')] as const)
  expect(view.status).toBe('closed')
  await expect(tx.sublevel('late').put('k', 'v')).rejects.toEqual(coded('LEVEL_DATABASE_NOT_OPEN'))
})

it('a transaction commits all the writes that it did not await, or none', async () => {
  await db.transaction((tx) => {
    void tx.sublevel('s').put('a', '1')
    void tx.get('a').then(() => tx.put('b', '2'))
  })
  const failing = db.transaction((tx) => {
    void tx.put('c', '3')
    void tx.put('d', undefined as never)
  })
  await expect(failing).rejects.toEqual(coded('LEVEL_INVALID_VALUE'))
  const unwritten = db.transaction((tx) => tx.put('c', '3').then(() => void tx.batch().put('d', '4')))
  await expect(unwritten).rejects.toEqual(coded('BAD_REQUEST', 'chained batch'))
  expect(await db.values().all()).toEqual(['1', '2'])
})

it.each(['db', 'a session'])(
  'a transaction that conflicts with its own write through %s ends with a hint',
  async (way) => {
    const outer: { put(key: string, value: string): Promise<void> } = way === 'db' ? db : db.session()
    let attempts = 0
    const outcome = db.transaction(async (tx) => {
      await outer.put('k', `${++attempts}`)
      await tx.put('k', 'inner')
    })
    await expect(outcome).rejects.toEqual(coded('TRANSACTION_CONFLICT', 'write through tx'))
    expect(attempts).toBe(2)
  },
)

it('a transaction that conflicts with its own inner transaction ends with a hint', async () => {
  const outcome = db.transaction(async (tx) => {
    await db.transaction((inner) => inner.put('k', 'inner'))
    await tx.put('k', 'outer')
  })
  await expect(outcome).rejects.toEqual(coded('TRANSACTION_CONFLICT', 'write through tx'))
})

it('a transaction gets its turn on a key that is written all the time', async () => {
  let isOver = false
  const rival = async (): Promise<void> => {
    while (!isOver) await db.put('hot', 'rival')
  }
  const loser = db.transaction(async (tx) => {
    // The rival has time for a put during each of these.
    for (let i = 0; i < 3; i++) await db.put('other', `${i}`)
    await tx.put('hot', 'loser')
    return 'committed'
  })
  const [outcome] = await Promise.all([loser.finally(() => (isOver = true)), rival()])
  expect(outcome).toBe('committed')
})

it('onDecodeError skips an entry in a watch, and drops it from a mirror', async () => {
  const numbers = db.sublevel<string, number>('n', { valueEncoding: 'json' })
  await numbers.put('a', 1)
  const skipped: string[] = []
  const mirror = await numbers.mirror({ onDecodeError: () => {} })
  const watch = numbers.watch({ onDecodeError: (_, key) => skipped.push(`${key}`) })
  await numbers.batch(puts('a', '2'), { valueEncoding: 'utf8' })
  expect((await watch.next()).value?.events).toEqual([{ type: 'put', key: '2', value: 2 }])
  await mirror.sync()
  expect([skipped, [...mirror]]).toEqual([['a'], [['2', 2]]])
})
