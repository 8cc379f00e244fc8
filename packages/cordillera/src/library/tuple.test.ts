import * as fc from 'fast-check'
import { expect, it, onTestFinished } from 'vitest'
import { type Cordillera, connect, open, type Sublevel } from '../index.js'
import { freeAddress } from '../testing/free-address.js'
import { scratchPath } from '../testing/scratch-path.js'

type Key = (string | number)[]
const tuple = { keyEncoding: 'tuple' }

async function opened<K, V>(db: Cordillera<K, V>): Promise<Cordillera<K, V>> {
  onTestFinished(() => db.close())
  await db.open()
  return db
}

const fill = (level: Cordillera<Key> | Sublevel<Key>, keys: Key[]) =>
  level.batch(keys.map((key) => ({ type: 'put', key, value: '' })))

const databases: Record<string, () => Promise<Cordillera<Key>>> = {
  'open()': async () => open(':memory:', tuple),
  'connect()': async () => {
    const peer = await freeAddress()
    await opened(open(scratchPath(), { peer, http: await freeAddress(), init: true }))
    return connect(peer, tuple)
  },
}

it.each(Object.keys(databases))('a prefix matches whole parts in every call of %s', async (name) => {
  const db = await opened(await databases[name]!())
  const prefix = ['u1']
  const own = [['u1'], ['u1', ''], ['u1', -1], ['u1', Number.POSITIVE_INFINITY]]
  const others = [['u'], ['u1\0'], ['u1\0x', 1], ['u10', 1]]
  for (const level of [db as unknown as Sublevel<Key>, db.sublevel('outer').sublevel<Key>('inner', tuple)]) {
    const watch = level.watch({ prefix })
    await fill(level, [...others, ...own])
    expect((await watch.next()).value?.events.map(({ key }) => key)).toEqual(own)
    expect(await level.keys({ prefix }).all()).toEqual(own)
    expect(await level.keys({ prefix, reverse: true, limit: 1 }).all()).toEqual(own.slice(-1))
    expect(await level.entries({ prefix }).all()).toHaveLength(own.length)
    expect((await level.mirror({ prefix })).size).toBe(own.length)
    await level.transaction(async (tx) => {
      await tx.put(['u1\0'], 'again')
      expect(await tx.keys({ prefix }).all()).toEqual(own)
      await tx.clear({ prefix })
    })
    expect(await level.keys().all()).toEqual(others)
    await fill(level, own)
    await level.clear({ prefix })
    expect(await level.keys({ prefix: [] }).all()).toEqual(others)
  }
})

it('a prefix selects exactly the keys that start with its parts', async () => {
  const db = await opened(open<Key>(':memory:', tuple))
  const key = fc.array(fc.constantFrom<Key>('', '\0', 'a', 'a\0', 'a\0a', 'aa', 0, -1, 0.5), { maxLength: 3 })
  const selects = fc.property(fc.array(key, { minLength: 20 }), key, async (keys, prefix) => {
    await fill(db, keys)
    const expected = (await db.keys().all()).filter((one) => prefix.every((part, i) => part === one[i]))
    expect(await db.keys({ prefix }).all()).toEqual(expected)
  })
  await fc.assert(selects, { numRuns: 50 })
})

it('the first parts of a key sort just before the keys that have them', async () => {
  const db = await opened(open(':memory:'))
  const byTime = db.sublevel<[at: number, slug: string]>('by-time', tuple)
  for (const at of [10, 2, 1.5, 1]) await byTime.put([at, 'a'], String(at))
  expect(await byTime.values({ gte: [1.5], lt: [10] }).all()).toEqual(['1.5', '2'])
  expect(await byTime.values({ gt: [1.5], lte: [10] }).all()).toEqual(['1.5', '2'])
  for (const reverse of [false, true]) {
    await using values = byTime.values({ reverse })
    values.seek([2])
    expect(await values.next()).toBe(reverse ? '1.5' : '2')
  }
})

it("leaves an application's own encoding of that name as it is", async () => {
  const own = {
    name: 'tuple',
    format: 'buffer',
    encode: (bytes: number[]) => Buffer.from(bytes),
    decode: (bytes: Buffer) => [...bytes],
  } as const
  const db = await opened(open(':memory:', { keyEncoding: own }))
  await db.put([1, 255], '', tuple)
  expect(await db.keys({ prefix: [1] }).all()).toEqual([[1, 255]])
})

it('takes tuple in a single call, and refuses a part that it cannot store', async () => {
  const db = await opened(open(':memory:'))
  await db.put(['a', 1], 'x', tuple)
  await db.put(['a\0', 1], 'y', tuple)
  expect(await db.values({ prefix: ['a'], ...tuple }).all()).toEqual(['x'])
  for (const key of ['a', ['a', undefined], [Number.NaN]]) {
    await expect(db.put(key, '', tuple)).rejects.toMatchObject({ code: 'BAD_REQUEST' })
    await expect(db.clear({ prefix: key, ...tuple })).rejects.toMatchObject({ code: 'BAD_REQUEST' })
  }
  expect(await db.values().all()).toEqual(['x', 'y'])
})

it('a scan names a key that is not a tuple', async () => {
  const db = await opened(open(':memory:'))
  const level = db.sublevel<Key>('s', { ...tuple, valueEncoding: 'json' })
  await level.put(['a'], 'x')
  await level.put('stray', 'x', { keyEncoding: 'utf8' })
  const named = { code: 'LEVEL_DECODE_ERROR', cause: { message: expect.stringContaining('0x7374726179') } }
  for (const scan of [level.keys(), level.iterator(), level.entries({ reverse: true })])
    await expect(scan.all()).rejects.toMatchObject(named)
  expect(await level.keys({ prefix: ['a'] }).all()).toEqual([['a']])
})

it('an error shows the parts of a key that JSON would misstate', async () => {
  const db = await opened(open<unknown>(':memory:', tuple))
  const key = ['a', null, Number.NEGATIVE_INFINITY, Buffer.of(1, 255)]
  await db.put(key, '{broken')
  await expect(db.get(key, { valueEncoding: 'json' })).rejects.toThrow('["a",null,-Infinity,0x01ff]')
})
