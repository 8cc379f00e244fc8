import { CordilleraError, Deferred } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { TransactionView } from '@cordillera/router'
import { beforeEach, expect, it, vi } from 'vitest'
import { Cordillera } from '../database.js'
import { coded, type FakeStore, fakeDatabase, puts } from '../testing/fake-store.js'

let db: Cordillera
let store: FakeStore

beforeEach(() => {
  ;({ db, store } = fakeDatabase())
})

it('concurrent calls of clear in a transaction delete each key once', async () => {
  await db.batch(puts(...Array.from({ length: 50 }, (_, i) => `${i}`)))
  const writeAll = vi.spyOn(TransactionView.prototype, 'writeAll')
  await db.transaction((tx) => Promise.all(Array.from({ length: 200 }, () => tx.clear())))
  const deletes = writeAll.mock.calls.flatMap(([writes]) => writes)
  writeAll.mockRestore()
  expect([deletes.length, await db.keys().all()]).toEqual([50, []])
})

it('close says that it waits for a transaction, and still lets it commit', async () => {
  const [clock, warnOfWait, mayReturn] = [new ManualClock(), vi.fn(), new Deferred()]
  const { db } = fakeDatabase({}, { clock, warnOfWait })
  await db.open()
  const transaction = db.transaction((tx) => mayReturn.promise.then(() => tx.put('a', '1')))
  const closed = db.close()
  clock.advance(10_000)
  expect(warnOfWait.mock.calls).toEqual([[expect.stringContaining('10 s for a transaction')]])
  mayReturn.resolve()
  await Promise.all([transaction, closed])
})

it('a transaction commits all the writes that it did not await, or none', async () => {
  await db.transaction((tx) => {
    void tx.sublevel('s', {}).put('a', '1')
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

it('a transaction that conflicts with its own inner transaction ends with a hint', async () => {
  let attempts = 0
  const outcome = db.transaction(async (tx) => {
    await db.transaction((inner) => inner.put('k', `${++attempts}`))
    await tx.put('k', 'outer')
  })
  await expect(outcome).rejects.toEqual(coded('TRANSACTION_CONFLICT', 'write through tx'))
  expect(attempts).toBe(2)
})

it('a transaction that conflicts with its own write through db ends with a hint', async () => {
  let attempts = 0
  const outcome = db.transaction(async (tx) => {
    await db.put('k', `${++attempts}`)
    await tx.put('k', 'inner')
  })
  await expect(outcome).rejects.toEqual(coded('TRANSACTION_CONFLICT', 'write through tx'))
  expect(attempts).toBe(2)
})

it('a conflict advises snapshot isolation only if that would check less', async () => {
  const messageOf = (read: (tx: Cordillera) => Promise<unknown>, written: string, options?: object) =>
    db
      .transaction(async (tx) => {
        await read(tx)
        await db.add('id')
        await tx.put(written, '1')
      }, options)
      .catch(({ code, message }) => `${code}: ${message}`)
  const advice = /^TRANSACTION_CONFLICT: .* change or expire .* pass { isolation: 'snapshot' }$/
  expect(await messageOf((tx) => tx.get('id'), 'order')).toMatch(advice)
  expect(await messageOf((tx) => tx.keys().all(), 'order')).toMatch(advice)
  expect(await messageOf((tx) => tx.get('id'), 'id')).toMatch(/write through tx$/)
  expect(await messageOf((tx) => tx.get('id'), 'order', { isolation: 'snapshot' })).toBeUndefined()
})

it('a write of the same key to another database is not taken for a conflict with itself', async () => {
  const cache = fakeDatabase().db
  await db.put('k', '0')
  const [rivalWrite] = store.writes[0]!
  let attempts = 0
  await db.transaction(async (tx) => {
    await tx.put('k', 'mine')
    await cache.put('k', 'cached')
    await cache.transaction((other) => other.put('k', 'cached'))
    if (++attempts <= 2) await store.write([rivalWrite!])
  })
  expect([attempts, await db.get('k')]).toEqual([3, 'mine'])
})

it('a call after the end of its transaction points to a missing await', async () => {
  const ended = (code: string) => coded(code, 'must await all work that uses tx')
  const unused = await db.transaction((tx) => ({ tx }))
  const used = await db.transaction((tx) => {
    const sublevel = tx.sublevel('s', {})
    return { tx, sublevel, iterators: [tx.iterator(), sublevel.keys()], batches: [tx.batch(), sublevel.batch()] }
  })
  for (const level of [unused.tx, used.tx, used.sublevel, used.tx.sublevel('late', {})] as Cordillera[]) {
    const calls = [level.get('a'), level.put('a', '1'), level.batch(puts('a')), level.update('a', () => '1')]
    for (const call of calls) await expect(call).rejects.toEqual(ended('LEVEL_DATABASE_NOT_OPEN'))
    expect(() => level.iterator()).toThrow(ended('LEVEL_DATABASE_NOT_OPEN'))
    expect(() => level.batch()).toThrow(ended('LEVEL_DATABASE_NOT_OPEN'))
  }
  for (const iterator of used.iterators) {
    await expect(iterator.next()).rejects.toEqual(ended('LEVEL_ITERATOR_NOT_OPEN'))
    await expect(iterator.all()).rejects.toEqual(ended('LEVEL_ITERATOR_NOT_OPEN'))
  }
  for (const batch of used.batches) {
    expect(() => batch.put('a', '1')).toThrow(ended('LEVEL_BATCH_NOT_OPEN'))
    await expect(batch.write()).rejects.toEqual(ended('LEVEL_BATCH_NOT_OPEN'))
  }
})

it.each([
  ['snapshot', 1],
  ['serializable', 2],
  [undefined, 2],
] as const)(
  'with %s isolation, a change of a read key leads to %i attempts and one event',
  async (isolation, expected) => {
    await db.put('read', '1')
    const [read] = store.writes[0]!
    const events: unknown[] = []
    db.on('write', ([{ key, value }]) => events.push([key, value]))
    let attempts = 0
    const run = async (tx: Cordillera): Promise<void> => {
      await tx.get('read')
      if (++attempts === 1) await store.write([read!])
      await tx.put('written', `${attempts}`)
      expect(events).toEqual([])
    }
    await db.transaction(run, { isolation })
    expect(events).toEqual([['written', `${expected}`]])
  },
)

const json = { valueEncoding: 'json' }

it.each<[string, string, (tx: Cordillera) => unknown]>([
  ['put', 'LEVEL_INVALID_VALUE', (tx) => tx.put('k', undefined as never)],
  ['get', 'LEVEL_DECODE_ERROR', (tx) => tx.get('!s!text', json)],
  ['get that is aborted', 'LEVEL_ABORTED', (tx) => tx.get('k', { signal: AbortSignal.abort() })],
  ['getEntry', 'LEVEL_INVALID_KEY', (tx) => tx.getEntry(null as never)],
  ['add', 'BAD_REQUEST', (tx) => tx.add('k', 0.5)],
  ['add of a chained batch', 'BAD_REQUEST', (tx) => tx.batch().add('k', 0.5)],
  ['touch', 'LEVEL_NOT_SUPPORTED', (tx) => tx.touch('k', 1)],
  ['batch', 'BAD_REQUEST', (tx) => tx.batch([{ type: 'check', key: 'k', ifVersion: 0 }])],
  ['clear', 'BAD_REQUEST', (tx) => tx.clear({ limit: 0.5 })],
  ['function of update', 'BAD_REQUEST', (tx) => tx.update('k', () => JSON.parse('{'))],
  ['hook', 'LEVEL_HOOK_ERROR', (tx) => tx.put('refused', '')],
  ['put of a chained batch', 'LEVEL_INVALID_VALUE', (tx) => tx.batch().put('k', undefined as never)],
  ['del of a chained batch', 'LEVEL_HOOK_ERROR', (tx) => tx.batch().del('refused')],
  ['iterator', 'BAD_REQUEST', (tx) => tx.keys({ limit: 0.5 })],
  ['entries', 'BAD_REQUEST', (tx) => tx.entries({ limit: 0.5 })],
  ['next', 'LEVEL_DECODE_ERROR', (tx) => tx.iterator({ ...json, sublevel: db.sublevel('s') } as object).next()],
  ['nextv', 'LEVEL_ABORTED', (tx) => tx.keys({ signal: AbortSignal.abort() }).nextv(1)],
  ['all', 'LEVEL_DECODE_ERROR', (tx) => tx.entries({ ...json, sublevel: db.sublevel('s') } as never).all()],
  ['seek', 'BAD_REQUEST', (tx) => tx.keys().seek('a', { reverse: true } as object)],
  ['sublevel', 'BAD_REQUEST', (tx) => tx.sublevel('s')],
  ['getSync', 'LEVEL_NOT_SUPPORTED', (tx) => tx.getSync('k')],
  ['nested transaction', 'LEVEL_NOT_SUPPORTED', (tx) => tx.transaction(() => {})],
  ['session', 'LEVEL_NOT_SUPPORTED', (tx) => tx.session().put('k', 'v')],
])('a failed %s ends the transaction, whoever catches its error', async (name, code, fail) => {
  await db.batch(puts('!s!text', '!t!!s!text'))
  for (const level of [db, db.sublevel('t') as unknown as Cordillera]) {
    if (code === 'LEVEL_HOOK_ERROR') level.hooks.prewrite.add(({ key }) => expect(key).not.toBe('refused'))
    for (const isAwaited of [true, false]) {
      const outcome = level.transaction(async (tx) => {
        const caught = (async () => fail(tx))().catch(() => {})
        if (isAwaited) await caught
        await tx.put('a', '1')
      })
      await expect(outcome, name).rejects.toEqual(coded(code, 'catch it outside of transaction()'))
    }
  }
  expect(await db.keys().all()).toEqual(['!s!text', '!t!!s!text'])
})

it('a function that throws after a failed call keeps its own error', async () => {
  const own = new Error('own')
  const outcome = db.transaction((tx) => tx.del(null as never).catch(() => Promise.reject(own)))
  await expect(outcome).rejects.toBe(own)
})

it('a transaction runs again if its function has caught an expired snapshot', async () => {
  vi.spyOn(store.transactions, 'get').mockRejectedValueOnce(new CordilleraError('SNAPSHOT_EXPIRED'))
  await db.transaction(async (tx) => tx.put('k', (await tx.get('k').catch(() => 'guessed')) ?? 'absent'))
  expect(await db.get('k')).toBe('absent')
})

it('a transaction may leave an iterator while it reads ahead', async () => {
  await db.batch(puts(...Array.from({ length: 400 }, (_, i) => `${1_000 + i}`)))
  await db.transaction(async (tx) => {
    const [open, closed] = [tx.keys(), tx.keys()]
    for (const keys of [open, closed]) await keys.nextv(16)
    const pages = [open.next(), closed.next()]
    const scan = store.scan.bind(store)
    vi.spyOn(store, 'scan').mockImplementation((plan, call) =>
      plan.limit > 128 ? new Promise(() => {}) : scan(plan, call),
    )
    await Promise.all(pages)
    await closed.close()
    await tx.put('a', '1')
  })
  expect(await db.get('a')).toBe('1')
})

it.each<[string, (tx: Cordillera) => unknown]>([
  ['transaction', (tx) => tx.transaction(() => {})],
  ['watch of a sublevel', (tx) => tx.sublevel('s', {}).watch()],
  ['getSync', (tx) => tx.getSync('k')],
  ['keyspaces', (tx) => tx.keyspaces()],
  ['compactRange', (tx) => tx.compactRange('a', 'b')],
  ['backup', (tx) => tx.backup('nowhere')],
  ['a session', (tx) => tx.session().put('k', 'v')],
])('%s is not supported inside a transaction', async (_, run) => {
  await expect(db.transaction(run)).rejects.toEqual(coded('LEVEL_NOT_SUPPORTED'))
})

it('a transaction builds a database only when it needs more than plain calls', async () => {
  const create = vi.spyOn(Cordillera, 'create')
  await db.transaction(async (tx) => {
    await Promise.all([tx.put('a', '1'), tx.put('b', '2'), tx.del('b')])
    expect([await tx.get('a'), await tx.getMany(['a', 'b'])]).toEqual(['1', ['1', undefined]])
    expect(create).not.toHaveBeenCalled()
    await tx
      .batch()
      .put('c', '3', { sublevel: tx as never })
      .write()
    expect([tx instanceof Cordillera, await tx.keys().all()]).toEqual([true, ['a', 'c']])
  })
  expect(create).toHaveBeenCalledOnce()
  create.mockRestore()
})

it.each<[string, (tx: Cordillera<unknown, unknown>) => Promise<unknown>]>([
  ['a falsy value', (tx) => tx.put(0, false).then(() => tx.get(0))],
  ['a read before a write', (tx) => Promise.all([tx.get('k'), tx.getMany(['k', 'l']), tx.put('k', 1), tx.get('k')])],
  ['a value that cannot be decoded', (tx) => tx.getMany(['k', 'broken'])],
  ['a value that cannot be encoded', (tx) => tx.put('k', 1n)],
  ['a value that encodes to nothing', (tx) => tx.put('k', () => {})],
  ['no value', (tx) => tx.put('k', null)],
  ['no key', (tx) => tx.del(undefined)],
  ['no keys', (tx) => tx.getMany([])],
  ['a hole among the keys', (tx) => tx.getMany(new Array(2))],
  ['a long key', (tx) => tx.get('k'.repeat(5_000))],
  ['an ignored failure', async (tx) => void tx.del('k'.repeat(5_000))],
])('%s has the same result before and after a transaction has built its database', async (_, run) => {
  const outcomeOf = async (prepare: (tx: Cordillera<unknown, unknown>) => unknown) => {
    const deps = { keyspace: 'other', clock: store.clock, openStore: async () => fakeDatabase().store }
    const json = Cordillera.create(deps, { keyEncoding: 'json', valueEncoding: 'json' })
    await json.put('broken', '{', { valueEncoding: 'utf8' })
    const outcome = await json.transaction((tx) => prepare(tx) && run(tx)).catch((error) => error.code ?? error.name)
    return [outcome, await json.iterator({ valueEncoding: 'utf8' }).all()]
  }
  expect(await outcomeOf(() => true)).toEqual(await outcomeOf((tx) => tx.supports))
})

it('tx refuses calls after its transaction, also through a method that was taken earlier', async () => {
  const { tx, put } = await db.transaction((tx) => ({ tx, put: tx.put.bind(tx) }))
  expect(tx.status).toBe('closed')
  await expect(put('k', 'v')).rejects.toEqual(coded('LEVEL_DATABASE_NOT_OPEN'))
  await expect(tx.get('k')).rejects.toEqual(coded('LEVEL_DATABASE_NOT_OPEN'))
})

it('a transaction that closes tx writes nothing', async () => {
  const outcome = db.transaction((tx) => void [tx.put('k', 'v'), tx.close()])
  await expect(outcome).rejects.toEqual(coded('LEVEL_DATABASE_NOT_OPEN'))
  expect(await db.keys().all()).toEqual([])
})

it('an application can wrap a method of tx', async () => {
  await db.transaction((tx) => {
    const put = tx.put.bind(tx)
    return Object.assign(tx, { put: (key: string, value: string) => put(key, `${value}!`) }).put('k', 'v')
  })
  expect(await db.get('k')).toBe('v!')
})
