import { promisify } from 'node:util'
import type * as Library from 'cordillera'
import type * as RateLimits from 'cordillera/express-rate-limit'
import type * as Sessions from 'cordillera/express-session'
import type * as Caches from 'cordillera/keyv'
import type * as Storage from 'cordillera/unstorage'
import type { Options } from 'express-rate-limit'
import type { SessionData } from 'express-session'
import Keyv from 'keyv'
import { createStorage } from 'unstorage'

/** The entry points of one build. */
export type AdapterModules = typeof Library & typeof Caches & typeof Storage & typeof Sessions & typeof RateLimits

/** Entries with this TTL outlive every run of the test. */
const CENTURY_MS = 100 * 365 * 86_400_000

/** Uses every adapter of a build on one directory, as an application would. */
export function openAdapters(build: AdapterModules, location: string) {
  const db = build.open(location)
  const caches = [{}, { namespace: 'pages' }].map((options) => new Keyv(new build.KeyvCordillera(db), options))
  const storage = createStorage({ driver: build.cordilleraDriver(db) })
  const sessions = new build.SessionStore(db)
  const limiter = (limit: Options['limit'], options = {}) => {
    const store = new build.RateLimitStore(db, options)
    store.init({ windowMs: CENTURY_MS, limit } as Options)
    return store
  }
  const limiters = [limiter(5), limiter(5), limiter(() => 5), limiter(5, { sublevel: 'login' })]

  return {
    async write(): Promise<void> {
      for (const [i, cache] of caches.entries()) await cache.set('home', { title: `Page ${i}` }, CENTURY_MS)
      await storage.setItem('users:ada', { born: 1815 })
      await storage.setItemRaw('logo', Buffer.of(0, 255))
      const session = { cookie: { originalMaxAge: CENTURY_MS, expires: new Date(Date.UTC(2120, 0)) }, user: 'ada' }
      await promisify(sessions.set.bind(sessions))('id', session as SessionData)
      for (const [i, store] of limiters.entries()) for (let hit = 0; hit <= i; hit++) await store.increment('ip')
    },
    /** Returns only what JSON can hold. */
    async read() {
      return {
        keyv: await Promise.all(caches.map((cache) => cache.get('home'))),
        unstorage: [await storage.getItem('users:ada'), (await storage.getItemRaw<Buffer>('logo'))?.toString('hex')],
        session: await promisify(sessions.get.bind(sessions))('id'),
        hits: await Promise.all(limiters.map(async (store) => (await store.get('ip'))?.totalHits)),
      }
    },
    close: () => db.close(),
  }
}
