import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setImmediate } from 'node:timers/promises'
import { promisify } from 'node:util'
import { unavailable } from '@cordillera/base'
import keyvTestSuite, { keyvIteratorTests } from '@keyv/test-suite'
import type { Options } from 'express-rate-limit'
import type { SessionData } from 'express-session'
import Keyv from 'keyv'
import { createStorage } from 'unstorage'
import * as vitest from 'vitest'
import { afterAll, describe, expect, it } from 'vitest'
import { RateLimitStore } from '../express-rate-limit.js'
import { SessionStore } from '../express-session.js'
import { connect, open } from '../index.js'
import { KeyvCordillera } from '../keyv.js'
import { RouterBackedStore } from '../library/router-backed-store.js'
import { freeAddress } from '../testing/free-address.js'
import { scratchPath } from '../testing/scratch-path.js'
import { cordilleraDriver } from '../unstorage.js'
import type { AnyLevel } from './adapter-level.js'

const HOUR_MS = 3_600_000
const root = mkdtempSync(join(tmpdir(), 'cordillera-adapters-'))
const peer = await freeAddress()
const node = open(root, { peer, http: '127.0.0.1:0', init: true, valueEncoding: 'json' })
await node.open()
const client = connect(peer, { keyspace: 'remote' })
await client.open()

afterAll(async () => {
  await client.close()
  await node.close()
  rmSync(root, { recursive: true })
})

describe.each([
  ['open()', node],
  ['connect()', client],
])('on %s', (_, db) => {
  const leftMs = async (sublevel: string, key: string) =>
    (await db.sublevel(sublevel).getEntry(key))!.expiresAt! - Date.now()

  describe("Keyv's own suite", () => {
    keyvTestSuite(vitest, Keyv, () => new KeyvCordillera(db))
    keyvIteratorTests(vitest, Keyv, () => new KeyvCordillera(db))
  })

  it("no adapter's clear reaches other data", async () => {
    await db.put('own', 'data')
    await new KeyvCordillera(db).clear()
    await createStorage({ driver: cordilleraDriver(db) }).clear()
    await new RateLimitStore(db).resetAll()
    await new Promise((resolve) => new SessionStore(db).clear(resolve))
    expect(await db.get('own')).toBe('data')
    expect(() => new KeyvCordillera(db, { ttl: 1 } as never)).toThrow('unknown option "ttl"')
    expect(() => new SessionStore(db, { sublevel: undefined } as never)).toThrow('sublevel is undefined')
  })

  it('no adapter takes objects for one key', async () => {
    const key = { user: 1 } as never
    const calls = [
      () => new KeyvCordillera(db).set(key, 'secret'),
      () => new KeyvCordillera(db).get(key),
      () => new RateLimitStore(db).increment(key),
      () => new Promise((_, reject) => new SessionStore(db).get(key, reject)),
    ]
    for (const call of calls) await expect(call(), String(call)).rejects.toThrow('cannot store an object')
  })

  it('only one of several stores is told that it deleted an entry', async () => {
    const stores = [1, 2, 3].map(() => new KeyvCordillera(db))
    await stores[0]!.set('once', 'token')
    expect((await Promise.all(stores.map((store) => store.delete('once')))).sort()).toEqual([false, false, true])
  })

  it('values that would be stored as other bytes are refused', async () => {
    const storage = createStorage({ driver: cordilleraDriver(db) })
    for (const value of [[300], { a: 1 }, 5]) {
      await expect(storage.setItemRaw('a', value)).rejects.toMatchObject({ code: 'BAD_REQUEST' })
      await expect(new KeyvCordillera(db).set('a', value as never)).rejects.toMatchObject({ code: 'BAD_REQUEST' })
    }
  })

  it('unstorage stores items, bytes and TTLs', async () => {
    const storage = createStorage({ driver: cordilleraDriver(db, { sublevel: 'items', ttl: 3_600 }) })
    await storage.setItems([
      { key: 'a:1', value: { n: 1 } },
      { key: 'a:2', value: { n: 2 }, options: { ttl: 7_200 } },
    ])
    await storage.setItemRaw('b', new Uint8Array([0, 255]))
    expect(await storage.getItem('a:1')).toEqual({ n: 1 })
    expect([...(await storage.getItemRaw('b'))]).toEqual([0, 255])
    expect(await storage.getKeys('a')).toEqual(['a:1', 'a:2'])
    expect(Math.round((await leftMs('items', 'a:1')) / HOUR_MS)).toBe(1)
    expect(Math.round((await leftMs('items', 'a:2')) / HOUR_MS)).toBe(2)
    await storage.removeItem('b')
    expect([await storage.hasItem('b'), await storage.getItem('b')]).toEqual([false, null])
  })

  it.each([Number.NaN, '60', true])('a ttl of %o is refused', async (ttl) => {
    const refusal = expect.objectContaining({ code: 'BAD_REQUEST' })
    await expect(new KeyvCordillera(db).set('a', '1', ttl as number)).rejects.toEqual(refusal)
    await expect(createStorage({ driver: cordilleraDriver(db) }).setItem('a', 1, { ttl })).rejects.toEqual(refusal)
    expect(() => cordilleraDriver(db, { ttl: ttl as number })).toThrow(refusal)
  })

  it('a negative ttl has ended for Keyv, and is refused for unstorage', async () => {
    const store = new KeyvCordillera(db)
    await store.set('ended', '1', -1)
    expect(await store.has('ended')).toBe(false)
    expect(() => cordilleraDriver(db, { ttl: -1 })).toThrow('ttl must be a positive number')
  })

  it('unstorage reports the changes of others, and expiry', async () => {
    const [one, other] = [1, 2].map(() => createStorage({ driver: cordilleraDriver(db, { sublevel: 'watched' }) }))
    const seen: string[] = []
    await one!.watch((event, key) => seen.push(`${event} ${key}`))
    await other!.setItem('a', 1, { ttl: 0.05 })
    await expect.poll(() => seen).toEqual(['update a', 'remove a'])
    await one!.dispose()
  })

  it.each([10, 5_000])('touching a session of %i bytes prolongs it, and undoes nothing', async (bytes) => {
    const store = new SessionStore(db)
    const [get, set, touch, destroy] = [store.get, store.set, store.touch, store.destroy].map((method) =>
      promisify<unknown>(method.bind(store) as never),
    ) as ((...args: unknown[]) => Promise<SessionData | null>)[]
    const session = (hours: number, text: string) => ({
      cookie: { expires: new Date(Date.now() + hours * HOUR_MS) },
      text,
    })
    await set!('id', session(1, 'x'.repeat(bytes)))
    await touch!('id', session(3, 'stale'))
    expect(await get!('id')).toMatchObject({ text: 'x'.repeat(bytes) })
    expect(Math.round((await leftMs('sessions', 'id')) / HOUR_MS)).toBe(3)
    await destroy!('id')
    await touch!('id', session(3, 'stale'))
    expect(await get!('id')).toBeNull()
    await set!('id', session(1, 'x'))
    await Promise.all([touch!('id', session(3, 'stale')), destroy!('id')])
    expect(await get!('id')).toBeNull()
  })

  it('the rate limiter counts each concurrent hit once', async () => {
    const store = new RateLimitStore(db)
    store.init({ windowMs: HOUR_MS } as Options)
    const hits = await Promise.all(Array.from({ length: 50 }, () => store.increment('ip')))
    expect(new Set(hits.map(({ totalHits }) => totalHits))).toEqual(
      new Set(Array.from({ length: 50 }, (_, i) => i + 1)),
    )
    await store.decrement('ip')
    await store.decrement('absent')
    expect(await store.get('ip')).toMatchObject({ totalHits: 49 })
    expect(await store.get('absent')).toBeUndefined()
    expect(Math.round((await leftMs('rate-limits', `ip\0any/${HOUR_MS}ms/0`)) / HOUR_MS)).toBe(1)
  })
})

describe('rate limiters', () => {
  function limiter(db: AnyLevel, rule: Partial<Options> = {}, options = {}): RateLimitStore {
    const store = new RateLimitStore(db, options)
    store.init({ windowMs: HOUR_MS, limit: 3, ...rule } as Options)
    return store
  }
  /** Two of them are equal, and so are two others with a computed limit. */
  const application = (db: AnyLevel) =>
    [{}, {}, { limit: 4 }, { windowMs: 2 * HOUR_MS }, { limit: () => 3 }, { limit: () => 4 }].map((rule) =>
      limiter(db, rule),
    )
  const hit = (stores: RateLimitStore[], key = 'ip') =>
    Promise.all(stores.map(async (store) => (await store.increment(key)).totalHits))
  function opened(path = ':memory:'): AnyLevel {
    const db = open(path)
    vitest.onTestFinished(() => db.close())
    return db
  }

  it('count apart, but together with their counterparts in another instance of the application', async () => {
    const path = scratchPath()
    const [first, second] = [application(opened(path)), application(opened(path))]
    expect(await hit(first)).toEqual([1, 1, 1, 1, 1, 1])
    await hit(first.slice(1, 2))
    expect(await hit(second)).toEqual([2, 3, 2, 2, 2, 2])
    // With equal prefixes, the library would report a request that is counted twice.
    expect(new Set(first.map(({ prefix }) => prefix)).size).toBe(first.length)
  })

  it('count apart if one is created after the first request, in any instance', async () => {
    const path = scratchPath()
    const [first, second] = [opened(path), opened(path)]
    const early = limiter(first)
    for (const count of [1, 2]) expect(await hit([early])).toEqual([count])
    expect(await hit([early, limiter(first)])).toEqual([3, 1])
    expect(await hit([limiter(second), limiter(second)])).toEqual([4, 2])
  })

  it('need a name if they are created again and again, and then keep their counters', async () => {
    const db = opened()
    const stores = [limiter(db)]
    await hit(stores)
    stores.push(limiter(db))
    const refusal = { code: 'BAD_REQUEST', message: expect.stringContaining('sublevel') }
    for (const late of [limiter(db), limiter(db)]) await expect(hit([late])).rejects.toMatchObject(refusal)
    expect(await hit(stores)).toEqual([2, 1])
    for (const count of [1, 2, 3]) expect(await hit([limiter(db, {}, { sublevel: 'login' })])).toEqual([count])
  })

  it('with one sublevel count together only if their rules are equal', async () => {
    const db = opened()
    const stores = [{}, {}, { limit: 4 }].map((rule) => limiter(db, rule, { sublevel: 'login' }))
    expect((await hit(stores)).sort()).toEqual([1, 1, 2])
  })

  it('reset only their own counters, and a store without a limiter resets those of all', async () => {
    const db = opened()
    const stores = application(db).slice(0, 3)
    for (const key of ['ip', 'ip2']) await hit(stores, key)
    await stores[0]!.resetKey('ip')
    await stores[1]!.resetAll()
    expect(await hit(stores)).toEqual([1, 1, 2])
    const admin = new RateLimitStore(db)
    expect(await admin.get('ip')).toMatchObject({ totalHits: 2 })
    await admin.resetKey('ip')
    expect(await hit(stores)).toEqual([1, 1, 1])
    expect(await hit(stores, 'ip2')).toEqual([2, 1, 2])
  })
})

describe('if the database delays the first put', () => {
  /** That put waits for two other writes, so any call that was sent beside it arrives first. */
  async function delaying() {
    const db = open(':memory:')
    vitest.onTestFinished(() => db.close())
    await db.open()
    const written: string[] = []
    db.hooks.newsub.add((sublevel) => {
      const put = sublevel.put.bind(sublevel) as (key: string, value: string, options: object) => Promise<void>
      const delayed: typeof put = async (key, value, options) => {
        if (written.push(value) === 1) for (const other of ['a', 'b']) await db.put(other, '')
        await sublevel.open()
        return put(key, value, options)
      }
      Object.assign(sublevel, { put: delayed })
    })
    return { db, written }
  }

  it('Keyv keeps the last value of a burst, and skips those in between', async () => {
    const { db, written } = await delaying()
    const store = new KeyvCordillera(db)
    await Promise.all(['1', '2', '3', '4'].flatMap((value) => [store.set('k', value), store.get('k')]))
    expect(await store.get('k')).toBe('4')
    expect(written).toEqual(['1', '4'])
  })

  it('a set of Keyv does not move ahead of a waiting read or delete', async () => {
    const { db, written } = await delaying()
    const store = new KeyvCordillera(db)
    const set = (value: string) => store.set('k', value)
    await Promise.all([set('1'), set('2'), store.delete('k'), set('3'), store.get('k'), set('4')])
    expect(await store.get('k')).toBe('4')
    expect(written).toEqual(['1', '2', '3', '4'])
  })

  it.each(['destroy', 'clear'])('saving a session does not undo a later %s', async (method) => {
    const store = new SessionStore((await delaying()).db)
    const errors = await Promise.all([
      new Promise((done) => store.set('id', {} as SessionData, done)),
      new Promise((done) => (method === 'clear' ? store.clear(done) : store.destroy('id', done))),
    ])
    expect(errors).toEqual([null, null])
    expect(await promisify(store.get.bind(store))('id')).toBeNull()
  })
})

it('an adapter works after a failed open() was repeated', async () => {
  const db = open(scratchPath(), { createIfMissing: false })
  const store = new KeyvCordillera(db)
  await expect(db.open()).rejects.toThrow()
  await expect(store.get('a')).rejects.toMatchObject({ code: 'LEVEL_DATABASE_NOT_OPEN' })
  await db.open({ createIfMissing: true })
  expect(await store.set('a', '1')).toBe(true)
  await db.close()
})

it('a watch of unstorage goes on when the database opens again, and ends with dispose()', async () => {
  const db = open(':memory:')
  const [disposed, storage] = [1, 2].map(() => createStorage({ driver: cordilleraDriver(db) }))
  const seen: string[] = []
  await disposed!.watch((_, key) => seen.push(`disposed ${key}`))
  await storage!.watch((_, key) => seen.push(key))
  await disposed!.dispose()
  await storage!.setItem('before', 1)
  await expect.poll(() => seen).toEqual(['before'])
  await db.close()
  await Promise.all([db.open(), storage!.setItem('after', 1)])
  await expect.poll(() => seen).toEqual(['before', 'after'])
  await db.close()
})

it('a watch of unstorage goes on after its listener has thrown an uncaught exception', async () => {
  const db = open(':memory:')
  const storage = createStorage({ driver: cordilleraDriver(db) })
  const uncaught: string[] = []
  process.setUncaughtExceptionCaptureCallback((error) => uncaught.push((error as Error).message))
  vitest.onTestFinished(() => process.setUncaughtExceptionCaptureCallback(null))
  await storage.watch((_, key) => {
    throw new Error(key)
  })
  for (const key of ['a', 'b']) await storage.setItem(key, 1)
  await expect.poll(() => uncaught).toEqual(['a', 'b'])
  await db.close()
})

describe('close() finishes the accepted writes', () => {
  const session = (originalMaxAge: number) => ({ cookie: { originalMaxAge } })
  /** Each case starts its writes, calls `reopen` without waiting for them, and checks the result. */
  const cases: Record<string, (level: AnyLevel, reopen: () => Promise<unknown>) => Promise<void>> = {
    async Keyv(level, reopen) {
      const store = new KeyvCordillera(level)
      const writes = [store.clear(), store.set('a', 'old'), store.set('a', 'new'), store.set('b', 'old')]
      await Promise.all([...writes, store.delete('b'), store.get('b'), reopen()])
      expect(await store.getMany(['a', 'b'])).toEqual(['new', undefined])
    },
    async 'the session store'(level, reopen) {
      const store = new SessionStore(level)
      for (const id of ['stays', 'leaves']) store.set(id, session(1))
      store.destroy('leaves')
      await reopen()
      store.touch('stays', session(2))
      await reopen()
      expect(await promisify(store.all.bind(store))()).toEqual({ stays: session(2) })
    },
    async 'the rate limiter'(level, reopen) {
      const store = new RateLimitStore(level)
      await Promise.all([store.increment('ip'), store.increment('ip'), reopen()])
      await Promise.all([store.decrement('ip'), reopen()])
      expect(await store.get('ip')).toMatchObject({ totalHits: 1 })
      await reopen()
      await Promise.all([store.resetKey('ip'), reopen()])
      expect(await store.get('ip')).toBeUndefined()
    },
    async unstorage(level, reopen) {
      const storage = createStorage({ driver: cordilleraDriver(level) })
      await Promise.all([storage.setItem('a', 1), reopen()])
      expect(await storage.getItem('a')).toBe(1)
    },
  }

  it.each(Object.entries(cases))('of %s, on a database or a sublevel', async (_, run) => {
    const db = open(scratchPath())
    await run(db, () => Promise.all([db.close(), db.open()]))
    const own = db.sublevel('own')
    await run(own, () => Promise.all([own.close(), own.open()]))
    const child = db.sublevel('child')
    await run(child, () => Promise.all([db.close(), db.open()]).then(() => child.open()))
    // A queued `open()` can rescue late writes, so also close as a shutdown does.
    await db.clear()
    const shutDown = async () => {
      await db.close()
      await setImmediate()
      await db.open()
    }
    await run(db, shutDown)
    await db.close()
  })

  it('and refuses later ones', async () => {
    const db = open(':memory:')
    const store = new KeyvCordillera(db)
    const accepted = [store.set('a', '1'), store.set('a', '2'), db.close()]
    await expect(store.set('a', '3')).rejects.toMatchObject({ code: 'LEVEL_DATABASE_NOT_OPEN' })
    await Promise.all(accepted)
    expect(db.status).toBe('closed')
  })
})

it.each(['database', 'sublevel'])('in an outage, close() waits for one queued call on a %s', async (kind) => {
  const db = open(':memory:')
  await db.open()
  const level = kind === 'database' ? db : db.sublevel('own')
  await level.open()
  const store = new KeyvCordillera(level)
  await store.set('page', 'old')
  const outage = vitest.vi.spyOn(RouterBackedStore.prototype, 'get').mockImplementation((_key, _at, done) => {
    void setImmediate().then(() => done(unavailable('no node answers'), undefined))
  })
  const remote = vitest.vi.spyOn(RouterBackedStore.prototype, 'direct', 'get').mockReturnValue(undefined)
  vitest.onTestFinished(() => {
    outage.mockRestore()
    remote.mockRestore()
  })
  const calls = Promise.allSettled([
    store.delete('page'),
    store.delete('page'),
    store.set('page', 'new'),
    store.clear(),
  ])
  await db.close()
  const codes = (await calls).map((outcome) => outcome.status === 'rejected' && outcome.reason.code)
  expect(codes).toEqual(['UNAVAILABLE', ...new Array(3).fill('LEVEL_DATABASE_NOT_OPEN')])
})

it('a cookie is taken for seconds only if it lies in the past', async () => {
  const db = open(':memory:')
  vitest.onTestFinished(() => db.close())
  const store = new SessionStore(db)
  const save = () =>
    promisify(store.set.bind(store))('id', { cookie: { expires: new Date(30 * 24 * HOUR_MS) } } as never)
  await expect(save()).rejects.toMatchObject({ code: 'BAD_REQUEST' })
  const now = vitest.vi.spyOn(Date, 'now').mockReturnValue(0)
  await save().finally(() => now.mockRestore())
  expect(await db.sublevel('sessions').has('id')).toBe(true)
})
