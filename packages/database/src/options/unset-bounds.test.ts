import { expect, it } from 'vitest'
import type { Cordillera } from '../database.js'
import { coded, fakeDatabase, puts } from '../testing/fake-store.js'

const READS = ['iterator', 'keys', 'values', 'entries', 'count', 'watch', 'mirror'] as const

it.each(['utf8', 'buffer', 'view', 'hex', 'base64', 'json', 'msgpack', 'tuple'])(
  'every read refuses an unset bound in %s',
  async (keyEncoding) => {
    const { db } = fakeDatabase()
    for (const level of [db, db.sublevel('s')])
      for (const method of READS)
        for (const name of ['gt', 'gte', 'lt', 'lte'])
          for (const bound of [undefined, null]) {
            const read = async () => Reflect.apply(level[method], level, [{ [name]: bound, keyEncoding }])
            await expect(read(), method).rejects.toEqual(coded('BAD_REQUEST', `${name} is ${bound};`))
          }
  },
)

it.each([undefined, null] as never[])('transactions, seek and calls on a span refuse %s', async (bound) => {
  const { db } = fakeDatabase()
  const refusal = coded('BAD_REQUEST', `is ${bound};`)
  await expect(db.transaction((tx) => tx.keys({ gt: bound }).all())).rejects.toEqual(refusal)
  await expect(db.approximateSize(bound, 'z')).rejects.toEqual(refusal)
  await expect(db.compactRange('a', bound)).rejects.toEqual(refusal)
  for (const iterator of [db.keys(), db.entries(), db.sublevel('s').iterator()])
    expect(() => Reflect.apply(iterator.seek, iterator, [bound])).toThrow(refusal)
})

it("an application's own encoding gets the bound", async () => {
  // As in charwise, null sorts first and undefined last.
  const encode = (key: unknown) => (key === null ? 'A' : key === undefined ? 'Z' : `K${key}`)
  const keyEncoding = { name: 'sorted', format: 'utf8', encode, decode: (text: string) => text.slice(1) } as const
  const { db } = fakeDatabase({ keyEncoding })
  await db.batch(puts('a', 'b'))
  const [first, last] = [null as never, undefined as never]
  expect(await db.keys({ gt: first, lt: last }).all()).toEqual(['a', 'b'])
  expect(await db.keys({ gt: last }).all()).toEqual([])
  expect([await db.count({ gt: first }), await db.count({ gt: last })]).toEqual([2, 0])
  const iterator = db.keys()
  iterator.seek(last)
  expect(await iterator.all()).toEqual([])
})

it("an application's own encoding may leave a bound unset, also in a sublevel", async () => {
  const keyEncoding = { name: 'mine', format: 'utf8', encode: JSON.stringify, decode: JSON.parse } as const
  const level = fakeDatabase().db.sublevel('s', { keyEncoding }) as unknown as Cordillera
  await level.batch(puts('a', 'b'))
  expect(await level.keys({ gt: 'a', gte: undefined as never, lt: undefined as never }).all()).toEqual(['b'])
})
