import { Deferred } from '@cordillera/base'
import { beforeEach, expect, it, vi } from 'vitest'
import type { Cordillera, Transaction } from './database.js'
import type { Sublevel } from './sublevel.js'
import { fakeDatabase } from './testing/fake-store.js'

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

const putAda = (tx: Transaction) => tx.sublevel(users).put('ada', { city: 'York' })

async function reopen(): Promise<void> {
  await db.close()
  await db.open()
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
]

it.each([...closings, ['the database', beginClosing]])(
  'closing %s does not change what a running transaction writes',
  async (_, close) => {
    const onWrite = vi.fn()
    users.on('write', onWrite)
    await interrupt(close)
    await reopen()
    expect(await db.iterator().all()).toEqual(WHOLE)
    expect(onWrite).toHaveBeenCalledOnce()
  },
)

it.each([...closings, ['and opening the database', reopen]])(
  'closing %s does not change what a later transaction writes',
  async (_, close) => {
    await close()
    await db.transaction(putAda)
    expect(await db.iterator().all()).toEqual(WHOLE)
  },
)

it('a chained batch of a transaction keeps its encoding and hook while the database closes', async () => {
  await interrupt(beginClosing, (tx) => tx.sublevel(users).batch().put('ada', { city: 'York' }).write())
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
