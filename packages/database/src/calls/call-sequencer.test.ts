import { Deferred } from '@cordillera/base'
import { expect, it, vi } from 'vitest'
import type { Cordillera } from '../database.js'
import { fakeDatabase } from '../testing/fake-store.js'

const nextTurn = () => new Promise(setImmediate)
const clear = (db: Cordillera, key: string) => db.clear({ gte: key, lte: key })
const update = (db: Cordillera, key: string) => db.update(key, () => 'updated')

/**
 * Makes the `earlier` calls and then a put of the key `a`, whose reads all take 20 s. Returns how
 * long after its call the deadline of that put began to count.
 */
async function deadlineDelayMs(earlier: (db: Cordillera) => Promise<unknown>[]): Promise<number> {
  const { db, store } = fakeDatabase()
  await db.batch(['a', 'b'].map((key) => ({ type: 'put', key, value: 'old' })))
  const [others, own] = [new Deferred(), new Deferred()]
  const startMs = store.clock.now()
  store.readsWaitFor = others.promise
  const calls = earlier(db)
  await nextTurn()
  store.readsWaitFor = own.promise
  calls.push(db.get('a'))
  const put = vi.spyOn(store, 'put')
  calls.push(db.put('a', 'last'))

  store.clock.advance(20_000)
  store.readsWaitFor = others.promise
  others.resolve()
  await nextTurn()
  own.resolve()
  await Promise.all(calls)
  const [, , , , call] = put.mock.calls.find(([, value]) => `${value}` === 'last')!
  return call!.sinceMs! - startMs
}

it.each([clear, update])('the progress of %o restarts the deadline of a write that waits for it', async (slow) => {
  expect(await deadlineDelayMs((db) => [slow(db, 'a')])).toBe(20_000)
})

it.each([clear, update])('the progress of %o on another key does not', async (slow) => {
  expect(await deadlineDelayMs((db) => [slow(db, 'b'), db.put('b', 'new')])).toBe(0)
})

it('progress reaches a write through a call that makes none itself', async () => {
  const earlier = (db: Cordillera): Promise<unknown>[] => {
    const controller = new AbortController()
    const { signal } = controller
    const first = clear(db, 'b')
    const aborted = db.clear({ signal }).catch(() => {})
    controller.abort()
    return [first, aborted]
  }
  expect(await deadlineDelayMs(earlier)).toBe(20_000)
})

it('an update whose hook adds a key gets the time of the clear that latches that key', async () => {
  const { db, store } = fakeDatabase()
  await db.put('b', 'old')
  db.hooks.prewrite.add((_, batch) => void batch.add({ type: 'put', key: 'b', value: 'added' }))
  const reads = new Deferred()
  store.readsWaitFor = reads.promise
  const cleared = clear(db, 'b')
  await nextTurn()
  store.readsWaitFor = Promise.resolve()
  const write = vi.spyOn(store, 'write')
  const updated = update(db, 'a')
  await nextTurn()

  store.clock.advance(40_000)
  reads.resolve()
  await Promise.all([cleared, updated])
  expect(write.mock.lastCall).toMatchObject([{ length: 2 }, undefined, { sinceMs: store.clock.now() }])
})
