import { ManualClock } from '@cordillera/base/testing'
import { expect, it, onTestFinished, vi } from 'vitest'
import { fakeDatabase } from './testing/fake-store.js'

/** Takes the next unhandled rejection away from the test runner. */
function catchUnhandledRejection(): () => unknown {
  const listeners = process.listeners('unhandledRejection')
  let caught: unknown
  process.removeAllListeners('unhandledRejection').once('unhandledRejection', (reason) => {
    caught = reason
  })
  onTestFinished(() => {
    process.removeAllListeners('unhandledRejection')
    for (const listener of listeners) process.on('unhandledRejection', listener)
  })
  return () => caught
}

it('a close that fails without a caller is an unhandled rejection, and not a long wait', async () => {
  const [clock, warnOfWait] = [new ManualClock(), vi.fn()]
  const { db, store } = fakeDatabase({}, { clock, warnOfWait })
  await db.open()
  vi.spyOn(store, 'close').mockRejectedValueOnce(new Error('the disk has failed'))
  const unhandled = catchUnhandledRejection()
  void db.close()
  await expect.poll(unhandled).toMatchObject({ code: 'LEVEL_DATABASE_NOT_CLOSED' })
  clock.advance(10_000)
  expect(warnOfWait).not.toHaveBeenCalled()
})

it.each(['new', 'opening', 'open', 'closed'])('a quick close gives no warning (%s)', async (state) => {
  const [clock, warnOfWait] = [new ManualClock(), vi.fn()]
  const { db } = fakeDatabase({}, { clock, warnOfWait })
  const opening = state === 'new' ? undefined : db.open()
  if (state === 'open' || state === 'closed') await opening
  if (state === 'closed') await db.close()
  await db.close()
  await new Promise(setImmediate)
  clock.advance(10_000)
  expect([db.status, warnOfWait.mock.calls]).toEqual(['closed', []])
})

it('an empty batch does not report a sync once the database is closing', async () => {
  const { db } = fakeDatabase()
  await db.open()
  void db.close()
  await expect(db.batch([], { sync: true })).rejects.toMatchObject({ code: 'LEVEL_DATABASE_NOT_OPEN' })
})

it('every call on a sublevel ends if the database closes as soon as it has opened', async () => {
  for (let jobs = 0; jobs < 12; jobs++) {
    const { db } = fakeDatabase()
    const users = db.sublevel('users')
    let ended = 0
    for (const call of [users.iterator().all(), users.get('ada')]) void call.catch(() => {}).then(() => ended++)
    await db.open()
    for (let job = 0; job < jobs; job++) await undefined
    await db.close()
    await new Promise(setImmediate)
    expect(ended).toBe(2)
  }
})

it('close() ends while a sublevel closes and opens again', async () => {
  const { db } = fakeDatabase()
  const users = db.sublevel('users')
  await users.open()
  const ended: string[] = []
  for (const call of [users.close(), users.open(), db.close()]) {
    call.then(
      () => ended.push('done'),
      (error) => ended.push(error.code),
    )
  }
  await new Promise(setImmediate)
  expect([ended.sort(), db.status]).toEqual([['LEVEL_DATABASE_NOT_OPEN', 'done', 'done'], 'closed'])
})

it('close() ends if a sublevel closes and opens again while it waits for its database', async () => {
  for (let jobs = 0; jobs < 12; jobs++) {
    const { db } = fakeDatabase()
    const users = db.sublevel('users')
    void users.open().catch(() => {})
    for (const call of [users.close(), users.open()]) void call.catch(() => {})
    await db.open()
    for (let job = 0; job < jobs; job++) await undefined
    void db.close()
    await new Promise(setImmediate)
    expect(db.status).toBe('closed')
  }
})
