import { setTimeout as sleep } from 'node:timers/promises'
import { Router } from '@cordillera/router'
import { expect, it, onTestFinished, vi } from 'vitest'
import type { Cordillera } from '../index.js'
import { simulate } from '../simulate.js'
import { open } from './open.js'

function opened() {
  const db = open(':memory:')
  onTestFinished(() => db.close())
  return db
}

const fill = (db: Cordillera, prefix: string, length: number, options = {}) =>
  db.batch(Array.from({ length }, (_, i) => ({ type: 'put', key: `${prefix}${i}`, value: '', ...options })))

it('selects whole parts of tuples, and stays in its sublevel', async () => {
  const db = opened()
  const orders = db.sublevel<[string, number], string>('orders', { keyEncoding: 'tuple' })
  await db.put('other', '')
  for (const name of ['ada', 'ada\0m', 'bob']) for (const n of [1, 2]) await orders.put([name, n], '')
  const counts = [
    orders.count(),
    orders.count({ prefix: ['ada'] }),
    orders.count({ prefix: ['ada'], gt: ['ada', 1] }),
    db.count({ sublevel: orders, gte: ['b'] }),
    orders.count({ gte: ['b'], lt: ['a'] }),
    db.count({ prefix: '6f', keyEncoding: 'hex' }),
    db.count({ lt: 'p'.repeat(100_000) }),
  ]
  expect(await Promise.all(counts)).toEqual([6, 2, 1, 2, 0, 1, 7])
})

it.each([
  [{ limit: 1 }, 'no option "limit"'],
  [{ reverse: true }, 'no option "reverse"'],
  [{ start: 'a' }, 'no option "start"'],
  [{ maxStalenessMs: 1 }, 'no option "maxStalenessMs"'],
  [{ gte: undefined }, 'gte is undefined'],
  [{ snapshot: {} }, 'snapshot must belong'],
  ['a', 'must be an object'],
  [[], 'must be an object'],
])('refuses %o', async (options, text) => {
  const db = opened()
  for (const level of [db, db.sublevel('s')]) {
    const refusal = { code: 'BAD_REQUEST', message: expect.stringContaining(text) }
    await expect(level.count(options as never)).rejects.toMatchObject(refusal)
  }
})

it('sees no later write, and finishes before its snapshot or database closes', async () => {
  const db = opened()
  const [first] = await Promise.all([db.count(), fill(db, 'a', 5_000)])
  const snapshot = db.snapshot()
  const [second, third] = await Promise.all([db.count({ snapshot }), db.count(), db.del('a1'), snapshot.close()])
  await expect(db.count({ snapshot })).rejects.toMatchObject({ code: 'LEVEL_SNAPSHOT_NOT_OPEN' })
  const closed = db.sublevel('s')
  await closed.close()
  await expect(closed.count()).rejects.toMatchObject({ code: 'LEVEL_DATABASE_NOT_OPEN' })
  const [last] = await Promise.all([db.count(), db.close()])
  expect([first, second, third, last]).toEqual([0, 5_000, 5_000, 4_999])
  await expect(db.count()).rejects.toMatchObject({ code: 'LEVEL_DATABASE_NOT_OPEN' })
})

it('leaves out expired keys, except at an earlier snapshot', () =>
  simulate({ seeds: '1', nodes: 1, ranges: 1, faults: [] }, async (sim) => {
    const db = sim.connect()
    await Promise.all([fill(db, 'a', 3), fill(db, 'b', 4, { ttl: 2_000 })])
    const snapshot = db.snapshot()
    await sleep(2_100)
    expect([await db.count(), await db.count({ snapshot })]).toEqual([3, 7])
  }))

it('"count, then add one" holds between clients', () =>
  simulate({ seeds: '1', ranges: 1, faults: [] }, async (sim) => {
    const clients = [sim.connect(), sim.connect()]
    await clients[0]!.presplit(['seats/2'])
    const signUps = Array.from({ length: 30 }, (_, i) =>
      clients[i % 2]!.transaction(async (tx) => {
        if ((await tx.count({ prefix: 'seats/' })) < 10) await tx.put(`seats/${i}`, '')
      }),
    )
    await Promise.all(signUps)
    expect(await clients[0]!.keys().all()).toHaveLength(10)
  }))

it('tells a transaction that it has written into its counted span through db', async () => {
  const db = opened()
  const run = db.transaction(async (tx) => {
    await db.put(`a${await tx.count({ prefix: 'a' })}`, '')
    await tx.put('b', '')
  })
  await expect(run).rejects.toThrow('write through tx')
})

it('is exact while keys move and their ranges split', () =>
  simulate({ seeds: '1', nodes: 1, ranges: 1, faults: [] }, async (sim) => {
    const [writer, reader] = [sim.connect(), sim.connect()]
    await fill(writer, 'a', 8)
    const move = async (): Promise<void> => {
      for (let i = 0; i < 8; i++) {
        await Promise.all([writer.presplit([`a${i}`, `z${i}`]), writer.batch().del(`a${i}`).put(`z${i}`, '').write()])
      }
    }
    let isMoving = true
    const moving = move().finally(() => (isMoving = false))
    for (; isMoving; await sleep(5)) expect(await reader.count()).toBe(8)
    await moving
  }))

it('outlasts the deadline of a call as long as it makes progress', () =>
  simulate({ seeds: '1', nodes: 1, ranges: 1, faults: [] }, async (sim) => {
    const [db, node] = [sim.connect(), sim.nodes[0]!]
    await db.presplit(['b'])
    await Promise.all([fill(db, 'a', 2), fill(db, 'b', 3)])
    const { count } = Router.prototype
    // Each of the two ranges takes 20 seconds to answer.
    const spy = vi.spyOn(Router.prototype, 'count').mockImplementation(function (this: Router, plan, nextDeadlineMs) {
      return count.call(this, plan, () => {
        node.pause()
        setTimeout(() => node.resume(), 20_000)
        return nextDeadlineMs()
      })
    })
    const startedMs = performance.now()
    const counted = await db.count().finally(() => spy.mockRestore())
    expect([counted, performance.now() - startedMs > 40_000]).toEqual([5, true])
  }))
