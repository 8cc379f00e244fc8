import type { DatabaseWatch } from 'cordillera'
import { documentOf, keyOf, times } from '../support/documents.ts'
import { anyStart, atOnce, type Database, feature, inTurn, newPrefix } from './feature.ts'

async function awaitEvents(watch: DatabaseWatch<string, unknown>, count: number) {
  let seen = 0
  for await (const item of watch) {
    seen += 'events' in item ? item.events.length : 0
    if (seen >= count) return
  }
  throw new Error('A watch ended early.')
}

/** Opens a watch of each prefix, and waits until all have seen one put. */
async function watchAndPut(db: Database, prefixes: string[]) {
  const watches = prefixes.map((prefix) => db.watch({ prefix }))
  await Promise.all(watches.map((watch) => watch.started))
  const puts = [...new Set(prefixes)].map((prefix) => db.put(prefix, documentOf()))
  await Promise.all([...puts, ...watches.map((watch) => awaitEvents(watch, 1))])
}

export const COORDINATION = {
  mirror: feature({
    n: 2_000,
    like: 'scan',
    async run({ db, n }) {
      const start = anyStart(n)
      await (await db.mirror({ gte: keyOf(start), lt: keyOf(start + n) })).close()
    },
  }),
  watches: feature({ n: 20, like: 'put', run: ({ db, n }) => watchAndPut(db, times(n, newPrefix)) }),
  'watches-of-one-key': feature({
    n: 10,
    like: 'get',
    run: ({ db, n }) => watchAndPut(db, Array(n).fill(newPrefix())),
  }),
  'watch-catch-up': feature({
    n: 500,
    like: 'scan',
    async prepare({ db, n }) {
      const prefix = newPrefix()
      const watch = db.watch({ prefix })
      const since = await watch.started
      await inTurn(n / 100, (i) => atOnce(100, (j) => db.put(prefix + keyOf(100 * i + j), documentOf())))
      await watch.close()
      return { prefix, since }
    },
    run: ({ db, n }, options) => awaitEvents(db.watch(options), n),
  }),
  locks: feature({
    n: 5,
    like: 'put',
    prepare: ({ db }) => db.session(),
    run: ({ n }, session) => atOnce(n, () => session.withLock(newPrefix(), () => {})),
  }),
  'lock-waiters': feature({
    n: 5,
    like: 'put',
    prepare: ({ db, n }) => times(n, () => db.session()),
    run(_, sessions) {
      const name = newPrefix()
      return Promise.all(sessions.map((session) => session.withLock(name, () => {})))
    },
  }),
}
