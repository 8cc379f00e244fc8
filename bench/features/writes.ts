import { randomBytes } from 'node:crypto'
import { join } from 'node:path'
import { importFrom } from '../support/checkouts.ts'
import { type Document, documentOf } from '../support/documents.ts'
import { anyKey, anyKeys, atOnce, DURABLY, feature, fill, inTurn, newPrefix, putOf, putsOf, under } from './feature.ts'
import { BINARY } from './reads.ts'

const TEXT = JSON.stringify(documentOf())
const HOUR_MS = 3_600_000

export const WRITES = {
  put: feature({
    n: 10,
    run: ({ db, n }) => atOnce(n, () => db.put(newPrefix(), documentOf(), DURABLY)),
    http: ({ send, n }) => atOnce(n, () => send('PUT', `/v1/kv/${newPrefix()}`, TEXT)),
  }),
  'ttl-put': feature({
    n: 10,
    like: 'put',
    run: ({ db, n }) => atOnce(n, () => db.put(newPrefix(), documentOf(), { ttl: HOUR_MS })),
    http: ({ send, n }) => atOnce(n, () => send('PUT', `/v1/kv/${newPrefix()}?ttlMs=${HOUR_MS}`, TEXT)),
  }),
  'ttl-get': feature({
    n: 10,
    like: 'get',
    async prepare({ db, n }) {
      const puts = putsOf(newPrefix(), n)
      await Promise.all(puts.map(({ key, value }) => db.put(key, value, { ttl: HOUR_MS })))
      return puts
    },
    run: ({ db, n }, puts) => atOnce(n, (i) => db.get(puts[i]!.key)),
  }),
  add: feature({
    n: 10,
    like: 'put',
    run: ({ db, n }) => atOnce(n, (i) => db.add(`counter/${i}`)),
    http: ({ send, n }) => atOnce(n, (i) => send('POST', `/v1/kv/counter/${i}?add=1`)),
  }),
  update: feature({
    n: 10,
    like: 'put',
    run: ({ db, n }) =>
      atOnce(n, (i) => db.update(`updated/${i}`, (old) => documentOf(((old as Document | undefined)?.n ?? 0) + 1))),
  }),
  batch: feature({
    n: 100,
    run: ({ db, n }) => db.batch(putsOf(newPrefix(), n), DURABLY),
    http({ send, n }) {
      const ops = putsOf(newPrefix(), n).map(({ key }) => ({ op: 'put', key, value: TEXT }))
      return send('POST', '/v1/batch', JSON.stringify({ ops }))
    },
  }),
  'chained-batch': feature({
    n: 1_000,
    run({ db, n }) {
      const batch = db.batch()
      for (const { key, value } of putsOf(newPrefix(), n)) batch.put(key, value)
      return batch.write(DURABLY)
    },
  }),
  'get-and-batch': feature({
    n: 2,
    async run({ db, n }) {
      const keys = anyKeys(n)
      await db.getMany(keys)
      await db.batch(keys.map(putOf), DURABLY)
    },
  }),
  transaction: feature({
    n: 2,
    like: 'get-and-batch',
    run: ({ db, n }) =>
      db.transaction(async (tx) => {
        const keys = anyKeys(n)
        await tx.getMany(keys)
        for (const key of keys) await tx.put(key, documentOf())
      }),
  }),
  'large-transaction': feature({
    n: 500,
    like: 'batch',
    run: ({ db, n }) =>
      db.transaction(async (tx) => {
        for (const { key, value } of putsOf(newPrefix(), n)) {
          await tx.get(key)
          await tx.put(key, value)
        }
      }),
  }),
  'scanning-transaction': feature({
    n: 20,
    like: 'seek',
    run: ({ db, n }) =>
      db.transaction((tx) =>
        inTurn(n, async () => {
          await tx.iterator({ gte: anyKey(3), limit: 2 }).all()
          await tx.put(newPrefix(), documentOf())
        }),
      ),
  }),
  clear: feature({
    n: 500,
    prepare: () => ({ prefix: '' }),
    async beforeEach({ db, n }, input) {
      input.prefix = await fill(db, newPrefix(), n)
    },
    run: ({ db }, { prefix }) => db.clear(under(prefix)),
    http: ({ send }, { prefix }) => send('DELETE', `/v1/kv?prefix=${prefix}`),
  }),
  backup: feature({
    n: 3_000,
    like: 'scan',
    prepare: ({ db, n }) => fill(db, newPrefix(), n),
    run: ({ db, directory }, prefix) => db.backup(join(directory, newPrefix()), { prefix }),
  }),
  restore: feature({
    n: 3_000,
    like: 'batch',
    async prepare({ db, build, directory, n }) {
      const prefix = await fill(db, newPrefix(), n)
      await db.backup(join(directory, prefix), { prefix })
      return { prefix, restore: (await importFrom(build, 'index')).restore }
    },
    beforeEach: ({ db }, { prefix }) => db.clear(under(prefix)),
    run: ({ db, directory }, { prefix, restore }) => restore(join(directory, prefix), db, { prefix }),
  }),
  /** An item is a KiB of one value. */
  'large-put': feature({
    n: 100,
    prepare: ({ n }) => randomBytes(n * 1_024),
    run: ({ db }, value) => db.put(newPrefix(), value, BINARY),
    http: ({ send }, value) => send('PUT', `/v1/kv/${newPrefix()}`, value),
  }),
}
