import { expect, it, vi } from 'vitest'
import { FakeStore, fakeDatabase } from '../testing/fake-store.js'

const nextTurn = () => new Promise(setImmediate)
const cause = new Error('there is no quorum')
const FAILED = { status: 'rejected', reason: { code: 'LEVEL_DATABASE_NOT_OPEN', cause } }
const SUCCEEDED = { status: 'fulfilled' }

/** Each attempt to open takes a turn of the event loop. Only those with these numbers fail. */
function failingAt(...failing: number[]) {
  let attempts = 0
  const openStore = async () => {
    const fails = failing.includes(++attempts)
    await nextTurn()
    if (fails) throw cause
    return new FakeStore()
  }
  return { db: fakeDatabase({}, { openStore }).db, attempts: () => attempts }
}

it('the calls that wait for an attempt share its failure', async () => {
  const { db, attempts } = failingAt(1)
  await Promise.resolve()
  const outcomes = await Promise.allSettled([db.open(), db.open(), db.close(), db.open()])
  expect(outcomes).toMatchObject([FAILED, FAILED, SUCCEEDED, FAILED])
  expect(attempts()).toBe(1)
})

it('the calls that wait for close() make one attempt between them', async () => {
  const { db, attempts } = failingAt(2)
  await db.open()
  expect(await Promise.allSettled([db.close(), db.open(), db.open()])).toMatchObject([SUCCEEDED, FAILED, FAILED])
  expect(attempts()).toBe(2)
})

it.each(['open', 'get'] as const)('open() tries again as soon as a call of %s() has failed', async (method) => {
  const { db } = failingAt(1)
  await (method === 'open' ? db.open() : db.get('ada')).catch(() => db.open())
  expect(db.status).toBe('open')
})

it('a call with other options makes its own attempt, and its success ends the failure', async () => {
  const { db, attempts } = failingAt(1)
  const outcomes = await Promise.allSettled([db.open(), db.open({ errorIfExists: true }), db.close(), db.open()])
  expect(outcomes).toMatchObject([FAILED, SUCCEEDED, SUCCEEDED, SUCCEEDED])
  expect([db.status, attempts()]).toEqual(['open', 3])
})

it('a postopen hook gets only the options of the call', async () => {
  const { db } = failingAt(1)
  const hook = vi.fn(async (_: object) => {})
  db.hooks.postopen.add(hook)
  await db.open().catch(() => db.open())
  expect(Reflect.ownKeys(hook.mock.calls[0]![0])).toEqual(['createIfMissing', 'errorIfExists'])
})
