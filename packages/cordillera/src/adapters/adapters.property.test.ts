// Makes the same random calls on each adapter and on its framework's own store, in virtual time.
import { createRequire } from 'node:module'
import { setTimeout as sleep } from 'node:timers/promises'
import { promisify } from 'node:util'
import { MemoryStore as MemoryLimits, type Options, type Store } from 'express-rate-limit'
import type { Store as Sessions } from 'express-session'
import * as fc from 'fast-check'
import Keyv5 from 'keyv'
import Keyv6 from 'keyv6'
import { createStorage, type Storage } from 'unstorage'
import fsDriver from 'unstorage/drivers/fs-lite'
import { expect, it } from 'vitest'
import { RateLimitStore } from '../express-rate-limit.js'
import { SessionStore } from '../express-session.js'
import { type Cordillera, open } from '../index.js'
import { KeyvCordillera } from '../keyv.js'
import { simulate } from '../simulate.js'
import { scratchPath } from '../testing/scratch-path.js'
import { cordilleraDriver } from '../unstorage.js'

/**
 * The module keeps the `setImmediate` that it finds when it loads. So it must load inside the
 * simulation. With the real one, virtual time would run on during each call, and sessions expire.
 */
function newMemorySessions(): Sessions {
  const require = createRequire(import.meta.url)
  const path = require.resolve('express-session/session/memory.js')
  delete require.cache[path]
  const MemoryStore = require(path)
  delete require.cache[path]
  return new MemoryStore()
}

/** All calls are made near multiples of this, and all entries end halfway between two. */
const PAUSE_MS = 10_000
const STEPS = 300

type Call<Subject> = (subject: Subject) => unknown

/** A call with random arguments, which a failure prints. */
function call<Subject, Args extends unknown[]>(
  run: (subject: Subject, ...args: Args) => unknown,
  ...args: { [I in keyof Args]: fc.Arbitrary<Args[I]> }
): fc.Arbitrary<Call<Subject>> {
  return fc.tuple<Args>(...args).map((values) => {
    const describe = (): string => `${run} with ${fc.stringify(values)}`
    return Object.assign((subject: Subject) => run(subject, ...values), { toString: describe })
  })
}

/** Now and then, time passes or the database is closed and opened. */
async function compare<Subject>(
  db: Cordillera,
  [ours, control]: [Subject, Subject],
  calls: fc.Arbitrary<Call<Subject>>[],
  pause: () => Promise<unknown> = () => sleep(PAUSE_MS - (Date.now() % PAUSE_MS)),
): Promise<void> {
  await db.open()
  await pause()
  for (const [step, run] of (await fc.sample(fc.oneof(...calls), { seed: 1, numRuns: STEPS })).entries()) {
    expect(await run(ours), `step ${step}: ${run}`).toEqual(await run(control))
    if (step % 20 === 19) await pause()
    if (step % 90 === 89) await db.close().then(() => db.open())
  }
  await db.close()
}

const simulated = (test: (db: Cordillera) => Promise<void>) =>
  simulate({ seeds: '1', nodes: 1, ranges: 1, faults: [] }, (sim) => test(sim.connect()))

const key = fc.constantFrom('a', 'b', 'c')
const value = fc.oneof(fc.integer(), fc.string(), fc.record({ n: fc.nat() }, { noNullPrototype: true }))
const lifeMs = fc.constantFrom(undefined, -PAUSE_MS, 0.5 * PAUSE_MS, 1.5 * PAUSE_MS, 1e15)

it.each([
  // Keyv 5 itself mistakes a key that begins with its namespace.
  [5, Keyv5, 'c'],
  // The test calls only methods that both versions have.
  [6, Keyv6 as unknown as typeof Keyv5, 'logins::a'],
])('two caches of Keyv %i on one database behave like two with a Map each', async (_, Keyv, thirdKey) => {
  await simulated(async (db) => {
    const key = fc.constantFrom('a', 'b', thirdKey)
    const keys = fc.uniqueArray(key, { maxLength: 3 })
    const caches = (store: () => object) => [{}, { namespace: 'logins' }].map((own) => new Keyv({ ...own, ...store() }))
    const on = <Args extends unknown[]>(
      run: (cache: Keyv5, ...args: Args) => unknown,
      ...args: { [I in keyof Args]: fc.Arbitrary<Args[I]> }
    ) =>
      fc
        .tuple(fc.nat(1), call(run, ...args))
        .map(([i, run]) => Object.assign((all: Keyv5[]) => run(all[i]!), { toString: () => `cache ${i}: ${run}` }))
    const list = async (cache: Keyv5) => {
      const entries = new Map<string, unknown>()
      for await (const [key, value] of cache.iterator!(undefined)) entries.set(key, value)
      return entries
    }
    // A Map keeps an expired entry until it is read, and `delete` would count it.
    const afterRead = (cache: Keyv5, keys: string[], run: () => unknown) => cache.getMany(keys).then(run)
    const unawaited = async (cache: Keyv5, key: string, calls: (number | 'delete' | 'clear')[]) => {
      await cache.get(key)
      const started: Promise<unknown>[] = []
      for (const next of calls) {
        started.push(next === 'clear' ? cache.clear() : next === 'delete' ? cache.delete(key) : cache.set(key, next))
        // Keyv itself takes a few microtasks to pass a call on.
        for (let i = 0; i < 30; i++) await undefined
      }
      return [await Promise.all(started), await cache.get(key)]
    }
    const pair: [Keyv5[], Keyv5[]] = [caches(() => ({ store: new KeyvCordillera(db) })), caches(() => ({}))]
    await compare(db, pair, [
      on((cache, key, value, ttl) => cache.set(key, value, ttl), key, value, lifeMs),
      on((cache, keys, ttl) => cache.setMany(keys.map((key) => ({ key, value: key, ttl: ttl! }))), keys, lifeMs),
      on((cache, key) => Promise.all([cache.get(key), cache.has(key)]), key),
      on((cache, keys) => Promise.all([cache.getMany(keys), cache.hasMany(keys)]), keys),
      on((cache, key) => afterRead(cache, [key], () => cache.delete(key)), key),
      on((cache, keys) => afterRead(cache, keys, () => cache.deleteMany(keys)), keys),
      on(
        unawaited,
        key,
        fc.array(fc.constantFrom(...([1, 2, 3, 'delete', 'delete', 'clear'] as const)), { maxLength: 5 }),
      ),
      on(list),
    ])
    for (const cache of pair[0]) await cache.disconnect()
  })
})

it('the session store behaves like the MemoryStore of express-session', () =>
  simulated((db) => {
    const ask = async (store: Sessions, method: keyof Sessions, ...args: unknown[]) => {
      expect(Date.now() % PAUSE_MS, 'no call is near an expiry').toBeLessThan(PAUSE_MS / 4)
      return (await Reflect.apply(promisify(store[method] as () => void), store, args)) ?? null
    }
    const session = (user: unknown, maxAge: number | undefined) => {
      const expires = maxAge && new Date(Date.now() - (Date.now() % PAUSE_MS) + maxAge)
      return { user, cookie: { originalMaxAge: maxAge ?? null, expires: expires ?? null } }
    }
    return compare<Sessions>(
      db,
      [new SessionStore(db), newMemorySessions()],
      [
        call((store, id, user, ms) => ask(store, 'set', id, session(user, ms)), key, value, lifeMs),
        call((store, id, user, ms) => ask(store, 'touch', id, session(user, ms)), key, value, lifeMs),
        call((store, id) => ask(store, 'get', id), key),
        call((store, id) => (id === 'a' ? ask(store, 'clear') : ask(store, 'destroy', id)), key),
        call(async (store) => [await ask(store, 'all'), await ask(store, 'length')]),
      ],
    )
  }))

it('the rate limiter behaves like the MemoryStore of express-rate-limit', () =>
  simulated(async (db) => {
    const pair: [Store, Store] = [new RateLimitStore(db), new MemoryLimits()]
    for (const store of pair) store.init!({ windowMs: 1.5 * PAUSE_MS } as Options)
    const rounded = (info: { totalHits: number; resetTime: Date | undefined } | undefined) =>
      info && [info.totalHits, Math.floor(info.resetTime!.getTime() / PAUSE_MS)]
    // The library takes back only hits of the current window.
    const takeBack = async (store: Store, key: string, times: number) => {
      if (await store.get!(key)) await Promise.all(Array.from({ length: times }, () => store.decrement(key)))
    }
    await compare(db, pair, [
      call(async (store, key) => rounded(await store.increment(key)), key),
      call(async (store, key) => rounded(await store.get!(key)), key),
      call(takeBack, key, fc.nat(3)),
      call((store, key, n) => (n === 0 ? store.resetAll!() : n < 3 ? store.resetKey(key) : undefined), key, fc.nat(9)),
    ])
    for (const store of pair) await store.shutdown?.()
  }))

it('the driver behaves like the file driver of unstorage', async () => {
  const db = open(':memory:')
  const pair: [Storage, Storage] = [
    createStorage({ driver: cordilleraDriver(db) }),
    createStorage({ driver: fsDriver({ base: scratchPath() }) }),
  ]
  const key = fc.constantFrom('a', 'dir:a', 'dir/b', 'dir:sub:a', 'dirty')
  const raw = fc.oneof(
    fc.string({ unit: 'grapheme' }),
    fc.uint8Array(),
    fc.float32Array(),
    fc.int16Array().map((array) => array.subarray(1)),
    fc.uint8Array({ minLength: 1 }).map(({ buffer }) => new DataView(buffer, 1)),
  )
  const items = fc.uniqueArray(fc.record({ key, value }), { selector: ({ key }) => key })
  const base = fc.constantFrom(undefined, 'dir', 'dir:sub')
  const calls: fc.Arbitrary<Call<Storage>>[] = [
    call((storage, key, value) => storage.setItem(key, value), key, value),
    call((storage, items) => storage.setItems(items), items),
    call((storage, key, raw) => storage.setItemRaw(key, raw).then(() => storage.getItemRaw(key)), key, raw),
    call((storage, key) => Promise.all([storage.hasItem(key), storage.getItems([key]), storage.getItemRaw(key)]), key),
    call((storage, key) => (key === 'a' ? storage.clear() : storage.removeItem(key)), key),
    call(async (storage, base) => (await storage.getKeys(base)).sort(), base),
  ]
  await compare(db, pair, calls, async () => {})
  for (const storage of pair) await storage.dispose()
})
