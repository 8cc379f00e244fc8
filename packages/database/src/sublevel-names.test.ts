import { Deferred } from '@cordillera/base'
import { beforeEach, expect, it, vi } from 'vitest'
import type { Cordillera, Transaction } from './database.js'
import type { Sublevel } from './sublevel.js'
import { CLOSED_NAMES_MAX } from './sublevel-names.js'
import { coded, fakeDatabase } from './testing/fake-store.js'

const JSON_VALUES = { valueEncoding: 'json' }
const WHOLE = [
  ['!app!!index!ada', ''],
  ['!app!!users!ada', '{"city":"York"}'],
]

let db: Cordillera
let app: Sublevel
let users: Sublevel<string, object>

beforeEach(async () => {
  db = fakeDatabase().db
  app = db.sublevel('app')
  users = app.sublevel<string, object>('users', JSON_VALUES)
  const index = app.sublevel('index')
  users.hooks.prewrite.add(({ key }, batch) => batch.add({ type: 'put', sublevel: index, key, value: '' }))
  await users.open()
})

const usersIn = (tx: Transaction) => tx.sublevel('app').sublevel<string, object>('users', {})
const putAda = (tx: Transaction) => usersIn(tx).put('ada', { city: 'York' })
const encodingOf = (name: string) => db.transaction((tx) => tx.sublevel(name).valueEncoding().commonName)

async function reopen(): Promise<void> {
  await db.close()
  await db.open()
}

async function closeJobs(count: number): Promise<void> {
  for (let i = 0; i < count; i++) await db.sublevel(`job${i}`, JSON_VALUES).close()
}

/** Calls `meanwhile` after a transaction has begun, and before it runs `write`. */
async function interrupt(meanwhile: () => Promise<unknown>, write = putAda): Promise<void> {
  const [begun, resumed] = [new Deferred<void>(), new Deferred<void>()]
  const committed = db.transaction(async (tx) => {
    begun.resolve()
    await resumed.promise
    await write(tx)
  })
  await begun.promise
  await meanwhile()
  resumed.resolve()
  await committed
}

async function beginClosing(): Promise<void> {
  void db.close()
  await expect.poll(() => users.status).toBe('closed')
}

const closings: [string, () => Promise<unknown>][] = [
  ['the sublevel', () => users.close()],
  ['its parent', () => app.close()],
  ['the sublevel, and naming it without settings', () => users.close().then(() => app.sublevel('users').open())],
]

it.each([
  ...closings,
  ['the database', beginClosing],
  ['the database, and naming the sublevel again', () => beginClosing().then(() => app.sublevel('users', JSON_VALUES))],
  ['more sublevels than are remembered', () => users.close().then(() => closeJobs(2 * CLOSED_NAMES_MAX))],
])('closing %s does not change what a running transaction writes', async (_, close) => {
  const onWrite = vi.fn()
  users.on('write', onWrite)
  await interrupt(close)
  await reopen()
  expect(await db.iterator().all()).toEqual(WHOLE)
  expect(onWrite).toHaveBeenCalledOnce()
})

it.each([
  ...closings,
  ['and opening the database', reopen],
  ['and opening the database, and then many sublevels,', () => reopen().then(() => closeJobs(2 * CLOSED_NAMES_MAX))],
])('closing %s does not change what a later transaction writes', async (_, close) => {
  await close()
  await db.transaction(putAda)
  expect(await db.iterator().all()).toEqual(WHOLE)
})

it('a chained batch of a transaction keeps its encoding and hook while the database closes', async () => {
  await interrupt(beginClosing, (tx) => usersIn(tx).batch().put('ada', { city: 'York' }).write())
  await reopen()
  expect(await db.iterator().all()).toEqual(WHOLE)
})

it('a hook that closes the database does not change the rest of its transaction', async () => {
  db.hooks.prewrite.add(() => void db.close())
  await db.transaction(async (tx) => {
    await tx.del('other')
    await expect.poll(() => users.status).toBe('closed')
    await putAda(tx)
  })
  await reopen()
  expect(await db.iterator().all()).toEqual(WHOLE)
})

it('a hook that is added to a closed sublevel applies to its name', async () => {
  db.sublevel('s')
  const [second, hook] = [db.sublevel('s'), vi.fn()]
  await reopen()
  second.hooks.prewrite.add(hook)
  await db.transaction((tx) => tx.sublevel('s').put('k', 'v'))
  expect(hook).toHaveBeenCalledOnce()
})

it('closing does not settle a conflict of encodings, but a new sublevel does', async () => {
  await db.sublevel('s', JSON_VALUES).open()
  await db.sublevel('s', { valueEncoding: 'hex' }).open()
  await reopen()
  await expect(encodingOf('s')).rejects.toEqual(coded('BAD_REQUEST', 'valueEncoding'))
  const onWrite = vi.fn()
  db.sublevel('s', { valueEncoding: 'base64' }).on('write', onWrite)
  expect(await encodingOf('s')).toBe('base64')
  await db.transaction((tx) => tx.sublevel('s').del('k'))
  expect(onWrite).toHaveBeenCalledOnce()
})

it('only the latest names of closed sublevels take up memory', async () => {
  const opened = db.sublevel('opened', JSON_VALUES)
  await opened.open()
  await opened.close()
  await db.close()
  await expect(db.sublevel('failed', JSON_VALUES).open()).rejects.toEqual(coded('LEVEL_DATABASE_NOT_OPEN'))
  await db.open()
  await interrupt(() => closeJobs(CLOSED_NAMES_MAX + 1))
  const encodings = await Promise.all(['opened', 'failed', 'job0', 'job1'].map(encodingOf))
  expect(encodings).toEqual(['utf8', 'utf8', 'utf8', 'json'])
  await opened.open()
  expect(await encodingOf('opened')).toBe('json')
})
