import { expect, it } from 'vitest'
import { coded, FakeStore, fakeDatabase } from '../testing/fake-store.js'

const nextTurn = () => new Promise(setImmediate)

/** A database whose first attempt to open has begun. It lasts until `end`, and later ones succeed. */
async function openingDatabase() {
  const attempts = { count: 0 }
  let end!: (failure?: Error) => void
  const first = new Promise<void>((resolve, reject) => {
    end = (failure) => (failure ? reject(failure) : resolve())
  })
  const openStore = async () => {
    if (++attempts.count === 1) await first
    return new FakeStore()
  }
  const { db } = fakeDatabase({}, { openStore })
  await nextTurn()
  return { db, attempts, end }
}

it('calls of open() share the failure of the attempt that is under way', async () => {
  const { db, attempts, end } = await openingDatabase()
  const cause = new Error('there is no quorum')
  const calls = Promise.allSettled([db.open(), db.open(), db.close()])
  end(cause)
  const failure = { reason: { code: 'LEVEL_DATABASE_NOT_OPEN', cause } }
  expect(await calls).toMatchObject([failure, failure, { status: 'fulfilled' }])
  expect(attempts.count).toBe(1)
})

it('they share its success, even if close() follows', async () => {
  const { db, attempts, end } = await openingDatabase()
  const calls = Promise.all([db.open(), db.open(), db.close()])
  end()
  await calls
  expect([db.status, attempts.count]).toEqual(['closed', 1])
})

it('they report the failure of a postopen hook as Level does', async () => {
  const { db } = fakeDatabase({}, { openStore: () => nextTurn().then(() => new FakeStore()) })
  db.hooks.postopen.add(() => Promise.reject(new Error('the migration has failed')))
  const first = db.open().catch((error) => error)
  await expect(db.open()).rejects.toEqual(coded('LEVEL_HOOK_ERROR'))
  expect(await first).toEqual(coded('LEVEL_HOOK_ERROR'))
})

it.each(['open', 'get'] as const)('open() tries again as soon as a call of %s() has failed', async (method) => {
  const { db, end } = await openingDatabase()
  const retry = (method === 'open' ? db.open() : db.get('ada')).catch(() => db.open())
  end(new Error('there is no quorum'))
  await retry
  expect(db.status).toBe('open')
})

it.each(['has options', 'follows close()'])('open() makes its own attempt if it %s', async (kind) => {
  const { db, attempts, end } = await openingDatabase()
  const calls = kind === 'has options' ? [db.open({ createIfMissing: true })] : [db.close(), db.open()]
  end(new Error('there is no quorum'))
  await Promise.all(calls)
  expect([db.status, attempts.count]).toEqual(['open', 2])
})
