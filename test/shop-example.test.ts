/** Stages the races that the shop must survive. `examples.test.ts` runs it with a kill. */
import { open } from 'cordillera'
import { describe, expect, test, vi } from 'vitest'
import { closedAfterTest, scratchDirectory } from './support/scratch.ts'

const load = (file: string) => import(new URL(`../packages/cordillera/examples/shop/${file}`, import.meta.url).href)
const { expireReservations, pay, reserve, ship } = await load('orders.js')
const { deliver, publish } = await load('outbox.js')
const { buildIndex, checkIndex } = await load('state-index.js')

type Key = (string | number)[]
const STOCK = ['stock', 'tea']
const ONE_TEA = { item: 'tea', count: 1, until: 1_000 }
const idsUpTo = (length: number): string[] => Array.from({ length }, (_, n) => `o${n}`)

describe.each<[string, Key[]]>([
  ['one range', []],
  ['six ranges', [['due'], ['order'], ['order', 'o3'], ['outbox'], ['stock']]],
])('the shop on %s', (_, splits) => {
  async function openShop(stock: number) {
    const db = closedAfterTest(open<Key, unknown>(scratchDirectory(), { keyEncoding: 'tuple', valueEncoding: 'json' }))
    if (splits.length > 0) await db.presplit(splits)
    await db.put(STOCK, stock)
    return db
  }

  /** Makes the next transaction await `overtake` between its first attempt and its commit. */
  function beforeNextCommit(db: Awaited<ReturnType<typeof openShop>>, overtake: () => Promise<unknown>): void {
    const transaction = db.transaction.bind(db)
    let overtaken: Promise<unknown> | undefined
    vi.spyOn(db, 'transaction').mockImplementationOnce((run) =>
      transaction(async (tx) => {
        const result = await run(tx)
        overtaken ??= overtake()
        await overtaken
        return result
      }),
    )
  }

  test('sells exactly its stock, and a repeated order gets the same answer', async () => {
    const db = await openShop(10)
    const orderAll = () => Promise.all(idsUpTo(30).map((id) => reserve(db, id, ONE_TEA)))
    const orders = await orderAll()
    expect(orders.filter(Boolean)).toHaveLength(10)
    expect(await orderAll()).toEqual(orders)
    await expect(reserve(db, 'negative', { ...ONE_TEA, count: -1 })).rejects.toThrow(RangeError)
    expect(await db.get(STOCK)).toBe(0)
  })

  test('gives goods back once, and only if they are overdue and unpaid', async () => {
    const db = await openShop(3)
    for (const until of [1, 2, 3]) await reserve(db, `o${until}`, { ...ONE_TEA, until })
    beforeNextCommit(db, () => pay(db, 'o1'))
    await expireReservations(db, 2)
    expect(await db.get(STOCK)).toBe(0)

    beforeNextCommit(db, () => Promise.all([expireReservations(db, 3), expireReservations(db, 3)]))
    expect(await pay(db, 'o2')).toBe(false)
    expect(await db.get(STOCK)).toBe(1)
    expect(await db.keys({ prefix: ['due'] }).all()).toEqual([['due', 3, 'o3']])
  })

  test('delivers a message that commits late, with a key before those already read', async () => {
    const db = await openShop(2)
    for (const id of ['o1', 'o2']) await reserve(db, id, ONE_TEA)
    const [isWritten, mayCommit] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
    beforeNextCommit(db, () => {
      isWritten.resolve()
      return mayCommit.promise
    })
    const slow = pay(db, 'o1')
    await isWritten.promise
    await pay(db, 'o2')
    const [overtaker] = await db.keys({ prefix: ['outbox'] }).all()

    const sent: string[] = []
    await deliver(db, async (id: string) => {
      if (sent.push(id) > 1) return
      mayCommit.resolve()
      await slow
      expect(await db.count({ prefix: ['outbox'], lt: overtaker! }), 'a cursor would skip it').toBe(1)
    })
    expect(sent).toEqual(['o2 paid', 'o1 paid'])
  })

  test('keeps the messages that it could not send', async () => {
    const db = await openShop(0)
    const ids = idsUpTo(120)
    await db.transaction((tx) => Promise.all(ids.map((id) => publish(tx, id, {}))))
    await expect(deliver(db, () => Promise.reject(new Error('outage')))).rejects.toThrow('outage')
    const sent: string[] = []
    await deliver(db, (id: string) => sent.push(id))
    expect(sent.toSorted()).toEqual(ids.toSorted())
  })

  test('indexes an order that changes during the build, and its check finds both faults', async () => {
    const db = await openShop(0)
    await db.batch(idsUpTo(60).map((id) => ({ type: 'put', key: ['order', id], value: { state: 'paid' } })))
    beforeNextCommit(db, () => ship(db, 'o1'))
    await buildIndex(db)
    expect(await db.keys({ prefix: ['by-state', 'shipped'] }).all()).toEqual([['by-state', 'shipped', 'o1']])
    expect(await checkIndex(db)).toEqual({ missing: [], stale: [] })

    await db.put(['order', 'o2'], { state: 'shipped' })
    expect(await checkIndex(db)).toEqual({
      missing: [['by-state', 'shipped', 'o2']],
      stale: [['by-state', 'paid', 'o2']],
    })
  })
})
