import { TransactionView } from '@cordillera/router'
import { beforeEach, expect, it, vi } from 'vitest'
import type { Cordillera } from './database.js'
import { coded, type FakeStore, fakeDatabase, puts } from './testing/fake-store.js'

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

it('a transaction that conflicts with its own inner transaction ends with a hint', async () => {
  const outcome = db.transaction(async (tx) => {
    await db.transaction((inner) => inner.put('k', 'inner'))
    await tx.put('k', 'outer')
  })
  await expect(outcome).rejects.toEqual(coded('TRANSACTION_CONFLICT', 'write through tx'))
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

it.each([
  ['snapshot', 1],
  ['serializable', 2],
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

it.each<[string, (tx: Cordillera) => Promise<unknown>]>([
  ['getEntry', (tx) => tx.getEntry(null)],
  ['getEntry of a sublevel', (tx) => tx.sublevel('s').getEntry(null)],
  ['add', (tx) => tx.add('k')],
  ['batch', (tx) => tx.batch([{ type: 'check', key: 'k', ifVersion: 0 }])],
  ['clear', (tx) => tx.clear({ limit: 0.5 })],
])('a failed %s stops the commit, unless the function handles it', async (_, fail) => {
  const run = (tx: Cordillera): void => void [tx.put('a', '1'), fail(tx)]
  await expect(db.transaction(run)).rejects.toThrow()
  await db.transaction((tx) => fail(tx).catch(() => tx.put('b', '1')))
  expect(await db.keys().all()).toEqual(['b'])
})

it.each<[string, (tx: Cordillera) => unknown]>([
  ['transaction', (tx) => tx.transaction(() => {})],
  ['watch of a sublevel', (tx) => tx.sublevel('s').watch()],
  ['getSync', (tx) => tx.getSync('k')],
  ['keyspaces', (tx) => tx.keyspaces()],
  ['compactRange', (tx) => tx.compactRange('a', 'b')],
  ['backup', (tx) => tx.backup('nowhere')],
  ['a session', (tx) => tx.session().put('k', 'v')],
])('%s is not supported inside a transaction', async (_, run) => {
  await expect(db.transaction(run)).rejects.toEqual(coded('LEVEL_NOT_SUPPORTED'))
})
