import { randomBytes } from 'node:crypto'
import { keyOf, times } from '../support/documents.ts'
import {
  anyKey,
  anyKeys,
  anyStart,
  atOnce,
  type Context,
  DURABLY,
  expectAll,
  feature,
  fill,
  inTurn,
  newPrefix,
  putsOf,
  under,
} from './feature.ts'

const HTTP_PAGE_MAX = 1_000
export const BINARY = { ...DURABLY, valueEncoding: 'buffer' }

const anyBounds = (n: number) => ({ gte: anyKey(n), limit: n })
const scan = ({ db, n }: Context) => expectAll(n, db.iterator(anyBounds(n)).all())
const scanBackwards = ({ db, n }: Context) =>
  expectAll(n, db.iterator({ lte: keyOf(n + anyStart(n)), limit: n, reverse: true }).all())

function scanOverHttp({ send, n }: Context) {
  const [start, limit] = [anyStart(n), Math.min(n, HTTP_PAGE_MAX)]
  return inTurn(n / limit, (i) =>
    send('GET', `/v1/kv?start=${keyOf(start + i * limit)}&limit=${limit}&resumable=false`),
  )
}

/** The loop sets no limit, so the iterator cannot know how much to read. */
async function loopAndBreak({ db, n }: Context) {
  let count = 0
  for await (const _ of db.iterator({ gte: anyKey(n) })) if (++count === n) return
  throw new Error('A scan ended early.')
}

const getMany = (n: number) =>
  feature({
    n,
    run: ({ db, n }) => db.getMany(anyKeys(n)),
    http: ({ send, n }) =>
      inTurn(Math.ceil(n / HTTP_PAGE_MAX), () =>
        send('POST', '/v1/get-many', JSON.stringify({ keys: anyKeys(Math.min(n, HTTP_PAGE_MAX)) })),
      ),
  })

export const READS = {
  get: feature({
    n: 10,
    run: ({ db, n }) => atOnce(n, () => db.get(anyKey())),
    http: ({ send, n }) => atOnce(n, () => send('GET', `/v1/kv/${anyKey()}`)),
  }),
  has: feature({
    n: 10,
    run: ({ db, n }) => atOnce(n, () => db.has(anyKey())),
    http: ({ send, n }) => atOnce(n, () => send('HEAD', `/v1/kv/${anyKey()}`)),
  }),
  'get-many': getMany(10),
  'large-get-many': getMany(1_000),
  'has-many': feature({ n: 10, run: ({ db, n }) => db.hasMany(anyKeys(n)) }),
  'short-scan': feature({ n: 2, run: scan, http: scanOverHttp }),
  'short-loop': feature({ n: 2, run: loopAndBreak }),
  'short-reverse': feature({ n: 2, run: scanBackwards }),
  scan: feature({ n: 2_000, run: scan, http: scanOverHttp }),
  keys: feature({ n: 2_000, run: ({ db, n }) => expectAll(n, db.keys(anyBounds(n)).all()) }),
  loop: feature({ n: 2_000, run: loopAndBreak }),
  reverse: feature({ n: 2_000, run: scanBackwards }),
  nextv: feature({
    n: 2_000,
    async run({ db, n }) {
      const iterator = db.iterator(anyBounds(n))
      while ((await iterator.nextv(100)).length > 0);
      await iterator.close()
    },
  }),
  count: feature({
    n: 2_000,
    like: 'keys',
    prepare: ({ n }) => ({ gte: keyOf(0), lt: keyOf(n) }),
    run: ({ db }, bounds) => db.count(bounds),
    http: ({ send }, { gte, lt }) => send('GET', `/v1/count?start=${gte}&end=${lt}`),
  }),
  seek: feature({
    n: 10,
    async run({ db, n }) {
      const iterator = db.iterator()
      await inTurn(n, () => {
        iterator.seek(anyKey())
        return iterator.next()
      })
      await iterator.close()
    },
  }),
  'snapshot-gets': feature({
    n: 2,
    async run({ db, n }) {
      const snapshot = db.snapshot()
      await inTurn(n, () => db.get(anyKey(), { snapshot }))
      await snapshot.close()
    },
  }),
  'open-snapshots': feature({
    n: 100,
    async run({ db, n }) {
      const snapshots = times(n, () => db.snapshot())
      for (const snapshot of snapshots) await db.get(anyKey(), { snapshot })
      for (const snapshot of snapshots) await snapshot.close()
    },
  }),
  'read-transaction': feature({
    n: 2,
    like: 'snapshot-gets',
    run: ({ db, n }) => db.transaction((tx) => inTurn(n, () => tx.get(anyKey()))),
  }),
  'sublevel-scan': feature({
    n: 20,
    async prepare({ db, n }) {
      const sublevel = db.sublevel<string, unknown>(`scan-${n}`, { valueEncoding: 'json' })
      await sublevel.batch(putsOf('', 2_000), DURABLY)
      return sublevel
    },
    run: ({ n }, sublevel) => expectAll(n, sublevel.iterator({ gte: keyOf(anyStart() % 1_000), limit: n }).all()),
  }),
  /** Finds the first entry after `n` deleted ones, as the reader of a queue does. */
  'skip-deleted': feature({
    n: 500,
    async prepare({ db, n }) {
      const prefix = await fill(db, newPrefix(), n + 1)
      await db.clear({ gte: prefix, lt: prefix + keyOf(n) })
      return prefix
    },
    run: ({ db }, prefix) => expectAll(1, db.iterator({ ...under(prefix), limit: 1 }).all()),
  }),
  /** An item is a KiB of one value. */
  'large-get': feature({
    n: 100,
    async prepare({ db, n }) {
      const key = newPrefix()
      await db.put(key, randomBytes(n * 1_024), BINARY)
      return key
    },
    run: ({ db, n }, key) => expectAll(n * 1_024, db.get<string, Buffer>(key, BINARY)),
    http: ({ send, n }, key) => expectAll(n * 1_024, send('GET', `/v1/kv/${key}`)),
  }),
}
