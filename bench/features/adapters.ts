import { promisify } from 'node:util'
import type { Options } from 'express-rate-limit'
import type { SessionData } from 'express-session'
import Keyv from 'keyv'
import { createStorage } from 'unstorage'
import { importFrom } from '../support/checkouts.ts'
import { documentOf } from '../support/documents.ts'
import { atOnce, type Context, expectAll, feature } from './feature.ts'

const HOUR_MS = 3_600_000
const SESSION = { cookie: {} } as SessionData

async function filledKeyv({ db, build, n }: Context) {
  const { KeyvCordillera } = await importFrom(build, 'keyv')
  const keyv = new Keyv({ store: new KeyvCordillera(db) })
  await atOnce(n, (i) => keyv.set(`${i}`, documentOf(), HOUR_MS))
  return keyv
}

export const ADAPTERS = {
  'keyv-get': feature({
    n: 10,
    like: 'get',
    prepare: filledKeyv,
    run: ({ n }, keyv) => atOnce(n, (i) => keyv.get(`${i}`)),
  }),
  'keyv-set': feature({
    n: 10,
    like: 'put',
    prepare: filledKeyv,
    run: ({ n }, keyv) => atOnce(n, (i) => keyv.set(`${i}`, documentOf(), HOUR_MS)),
  }),
  'unstorage-keys': feature({
    n: 100,
    like: 'keys',
    async prepare({ db, build, n }) {
      const storage = createStorage({ driver: (await importFrom(build, 'unstorage')).cordilleraDriver(db) })
      await atOnce(n, (i) => storage.setItem(`${n}:${i}`, documentOf()))
      return storage
    },
    run: ({ n }, storage) => expectAll(n, storage.getKeys(`${n}`)),
  }),
  /** Reads a session and extends it, as each request does. */
  'express-session': feature({
    n: 10,
    like: 'put',
    async prepare({ db, build, n }) {
      const store = new (await importFrom(build, 'express-session')).SessionStore(db)
      await atOnce(n, (i) => promisify(store.set.bind(store))(`${i}`, SESSION))
      return { get: promisify(store.get.bind(store)), touch: promisify(store.touch.bind(store)) }
    },
    run: ({ n }, { get, touch }) => atOnce(n, async (i) => touch(`${i}`, (await get(`${i}`))!)),
  }),
  'rate-limit': feature({
    n: 10,
    like: 'put',
    async prepare({ db, build }) {
      const store = new (await importFrom(build, 'express-rate-limit')).RateLimitStore(db, { sublevel: 'rate-limits' })
      store.init({ windowMs: 60_000 } as Options)
      return store
    },
    run: ({ n }, store) => atOnce(n, (i) => store.increment(`${i}`)),
  }),
}
