import { expect, it, onTestFinished } from 'vitest'
import { SessionStore } from '../express-session.js'
import { open, restore } from '../index.js'
import { scratchPath } from '../testing/scratch-path.js'

it('refuses a time in seconds, but takes one that has passed', async () => {
  const db = open(':memory:')
  onTestFinished(() => db.close())
  await db.put('k', 'kept')
  const expiresAt = 1_893_456_000
  const session = { cookie: { originalMaxAge: null, expires: new Date(expiresAt) } }
  const calls: (() => Promise<unknown>)[] = [
    () => db.put('k', 'v', { expiresAt }),
    () => db.sublevel('s').put('k', 'v', { expiresAt }),
    () => db.batch([{ type: 'put', key: 'k', value: 'v', expiresAt }]),
    async () => db.batch().put('k', 'v', { expiresAt }).write(),
    () => db.update('k', () => 'v', { expiresAt }),
    () => db.transaction((tx) => tx.put('k', 'v', { expiresAt })),
    () => restore(scratchPath(), db, { at: expiresAt }),
    () => restore(scratchPath(), db, { at: new Date(expiresAt) }),
    () => new Promise((_, reject) => new SessionStore(db).set('id', session, reject)),
  ]
  const refusal = { code: 'BAD_REQUEST', message: expect.stringContaining('looks like seconds') }
  for (const call of calls) await expect(call(), `${call}`).rejects.toMatchObject(refusal)
  expect(await db.get('k')).toBe('kept')
  await db.put('k', 'v', { expiresAt: Date.now() - 60_000 })
  expect(await db.get('k')).toBeUndefined()
})
