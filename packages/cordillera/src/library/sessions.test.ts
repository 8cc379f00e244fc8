import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, expect, it, vi } from 'vitest'
import { open } from '../index.js'
import { RouterBackedStore } from './router-backed-store.js'

const path = mkdtempSync(join(tmpdir(), 'cordillera-sessions-'))
const db = open(path)
afterAll(async () => {
  await db.close()
  rmSync(path, { recursive: true })
})

const codeOf = (call: Promise<unknown>) => call.then(() => 'resolved').catch(({ code }) => code)

it('contenders take turns with rising tokens, also while the database opens', async () => {
  const tokens: number[] = []
  const increment = (session: ReturnType<typeof db.session<string, string>>) =>
    session.withLock('n', async (lock) => {
      tokens.push(lock.token)
      await db.put('n', String(Number((await db.get('n')) ?? 0) + 1), { while: lock })
    })
  const sessions = Array.from({ length: 30 }, () => db.session())
  await Promise.all(sessions.map((session) => increment(session).then(() => increment(session))))
  expect([await db.get('n'), tokens]).toEqual(['60', tokens.toSorted()])
  await Promise.all(sessions.map((session) => session.close()))
  expect(await db.keyspaces()).toEqual([{ name: 'default', hashed: false }])
})

it('a waiter can give up, be aborted or be closed, and then leaves the queue', async () => {
  const [session, other] = [db.session(), db.session()]
  const lock = await session.lock('held')
  for (const wait of [0, 20]) {
    const refusal = { code: 'LOCK_HELD', details: { holder: { token: lock.token } } }
    await expect(other.lock('held', { wait })).rejects.toMatchObject(refusal)
  }
  expect(await codeOf(other.lock('held', { signal: AbortSignal.timeout(20) }))).toBe('LEVEL_ABORTED')
  const closed = codeOf(other.lock('held'))
  await other.close()
  expect([await closed, await codeOf(other.put('k', 'v'))]).toEqual(['CLOSED', 'CLOSED'])
  await lock.release()
  await session.lock('held', { wait: 0 })
  await session.close()
})

it('release waits for fenced writes, and refuses later ones', async () => {
  const session = db.session()
  const lock = await session.lock('r')
  const early = db.batch([{ type: 'put', key: 'r', value: 'early' }], { while: lock })
  const released = lock.release()
  const late = [
    db.put('r', 'late', { while: lock }),
    db.get('r', { while: lock }),
    db.transaction(() => {}, { while: lock }),
  ]
  expect(await Promise.all(late.map(codeOf))).toEqual(['LOCK_LOST', 'LOCK_LOST', 'LOCK_LOST'])
  expect(lock.signal.reason).toMatchObject({ code: 'LOCK_LOST' })
  expect(() => lock.check()).toThrow(expect.objectContaining({ code: 'LOCK_LOST' }))
  await Promise.all([early, released])
  expect(await db.get('r')).toBe('early')
  await session.close()
})

it('every keyspace of a holder reads at a fresh snapshot, which waits for writes in flight', async () => {
  const other = open(path, { keyspace: 'other' })
  await other.open()
  const get = vi.spyOn(RouterBackedStore.prototype, 'get')
  const isAtSnapshot = () => other.get('k').then(() => get.mock.lastCall![1] > 0)
  const session = db.session()
  expect([await isAtSnapshot(), await session.withLock('f', isAtSnapshot), await isAtSnapshot()]).toEqual([
    false,
    true,
    false,
  ])
  get.mockRestore()
  await Promise.all([session.close(), other.close()])
})

it('an observer sees each leader of a sublevel, with its encoding', async () => {
  const team = db.sublevel<string, { port: number }>('team', { valueEncoding: 'json' })
  const leaders = team.observe('lead')
  expect((await leaders.next()).value).toBeUndefined()
  const session = team.session()
  const first = await session.campaign('lead', { port: 1 })
  expect((await leaders.next()).value).toEqual({ value: { port: 1 }, token: first.token })
  await db.session().withLock('lead', () => {}, { wait: 0 })
  const second = session.campaign('lead', { port: 2 })
  await expect(session.lock('lead', { wait: 0 })).rejects.toMatchObject({ code: 'LOCK_HELD' })
  await first.release()
  expect((await leaders.next()).value).toEqual({ value: { port: 2 }, token: (await second).token })
  await session.close()
  expect(await leaders.next()).toEqual({ done: false, value: undefined })
  const last = leaders.next()
  await leaders.close()
  expect((await last).done).toBe(true)
})

it('closing a database deletes the keys of its sessions, except those that others have written', async () => {
  const own = open(path)
  const session = own.sublevel('s').session({ ttl: 60_000 })
  await Promise.all([session.put('a', '1'), session.put('a', '2'), session.put('b', '1'), session.lock('l')])
  const entry = (await db.getEntry('!s!a'))!
  expect(entry).toMatchObject({ value: '2', expiresAt: Math.ceil(entry.version / 1_000) + 60_000 })
  await db.put('!s!b', 'taken')
  const leaders = own.observe('nobody')
  await leaders.next()
  const next = leaders.next()
  await own.close()
  expect([await db.getMany(['!s!a', '!s!b']), (await next).done]).toEqual([[undefined, 'taken'], true])
  await db.session().withLock('!s!l', () => {}, { wait: 0 })
})

it('refuses bad arguments', async () => {
  for (const options of [{ ttl: 9_999 }, { ttl: '15000' }, { ttlMs: 15_000 }])
    expect(() => db.session(options as never)).toThrow(expect.objectContaining({ code: 'BAD_REQUEST' }))
  const session = db.session()
  const foreign = open(join(path, 'foreign'))
  const calls = {
    BAD_REQUEST: [
      ...['', 'a\x00b', 'n'.repeat(1_025), 7].map((name) => session.lock(name as string)),
      ...[{ wait: -1 }, { wait: Number.NaN }, { timeout: 1 }, { signal: 1 }].map((bad) =>
        session.lock('l', bad as never),
      ),
      session.put('k', 'v', { ttl: 5 } as never),
      session.withLock('l', undefined as never),
      session.withLock('w', (lock) => foreign.put('k', 'v', { while: lock })),
    ],
    VALUE_TOO_LARGE: [session.put('k', 'v'.repeat(4_097)), session.campaign('l', 'v'.repeat(4_001))],
    LEVEL_INVALID_VALUE: [session.campaign('l', undefined as never)],
    LEVEL_NOT_SUPPORTED: [db.transaction((tx: typeof db) => tx.session().lock('l'))],
  }
  const codes = Object.entries(calls).flatMap(([code, list]) => list.map(async (call) => [await codeOf(call), code]))
  for (const [actual, code] of await Promise.all(codes)) expect(actual).toBe(code)
  await Promise.all([session.close(), foreign.close()])
})

it('a session tells the application that it has lost a key', async () => {
  const level = db.sublevel('services')
  const session = level.session({ ttl: 10_000 })
  expect(await codeOf(session.put('web', 'v', { onLost: 'log' as never }))).toBe('BAD_REQUEST')
  const lost = new Promise((onLost) => session.put('web', 'v', { onLost }).then(() => level.clear()))
  expect(await lost).toBe('taken')
  await session.close()
})
