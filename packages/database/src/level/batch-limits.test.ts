import { Buffer } from 'node:buffer'
import { beforeEach, describe, expect, it, vi } from 'vitest'
import type { Cordillera } from '../database.js'
import { coded, type FakeStore, fakeDatabase, puts } from '../testing/fake-store.js'

const MIB = 1 << 20
const TEXT = 'x'.repeat(10 * MIB)
const TOO_LARGE = coded('BATCH_TOO_LARGE', 'in a cluster; divide it')

let db: Cordillera
let store: FakeStore
const encode = vi.fn((_: string) => TEXT)
/** Makes 10 MiB of any value, so the thirteenth is one too many. */
const valueEncoding = { name: 'large', format: 'utf8', encode, decode: String } as const
const keys = (count: number) => Array.from({ length: count }, (_, i) => `${i}`)

beforeEach(() => {
  ;({ db, store } = fakeDatabase())
  encode.mockClear()
})

type Target = Pick<Cordillera, 'batch'>
const WAYS: Record<string, (write: (target: Target) => Promise<void>) => Promise<void>> = {
  'a database': (write) => db.open().then(() => write(db)),
  'a nested sublevel': (write) => {
    const sublevel = db.sublevel('a').sublevel('b')
    return sublevel.open().then(() => write(sublevel as unknown as Target))
  },
  'a transaction': (write) => db.transaction((tx) => write(tx)),
}

describe.each(Object.entries(WAYS))('in %s', (_, within) => {
  it('a batch stops encoding at the limit', async () => {
    await expect(within((level) => level.batch(puts(...keys(100)), { valueEncoding }))).rejects.toEqual(TOO_LARGE)
    expect([encode.mock.calls.length, store.writes.flat().length]).toEqual([13, 0])
  })

  it('a chained batch stops encoding at the limit, and its write fails', async () => {
    const write = (level: Target) => {
      const batch = level.batch()
      for (const key of keys(100)) batch.put(key, key, { valueEncoding })
      expect(batch.length).toBe(100)
      return batch.write()
    }
    await expect(within(write)).rejects.toEqual(TOO_LARGE)
    expect([encode.mock.calls.length, store.writes.flat().length]).toEqual([13, 0])
  })

  it('too many operations are refused without a look at them', async () => {
    await expect(within((level) => level.batch(Array(1_000_001)))).rejects.toEqual(TOO_LARGE)
  })
})

it('refuses a batch while the database opens, before it is copied', async () => {
  const { db } = fakeDatabase()
  const refused = db.batch(puts(...keys(100)), { valueEncoding })
  expect([db.status, encode.mock.calls.length]).toEqual(['opening', 13])
  await expect(refused).rejects.toEqual(TOO_LARGE)
})

it('refuses a value while the database opens, before it is copied', async () => {
  const { db } = fakeDatabase()
  const rows = Array(100_000).fill(TEXT)
  const refused = db.put<string, unknown>('a', rows, {
    valueEncoding: { ...valueEncoding, encode: () => encode('').repeat(2) },
  })
  expect([db.status, encode.mock.calls.length]).toEqual(['opening', 1])
  await expect(refused).rejects.toEqual(coded('VALUE_TOO_LARGE'))
})

it('a hook may shrink a huge value, also while the database opens', async () => {
  const { db } = fakeDatabase()
  db.hooks.prewrite.add((operation) => Object.assign(operation, { value: 'small' }))
  const value = TEXT.repeat(3)
  const writes = [db.put('a', value), db.batch([{ type: 'put', key: 'b', value }])]
  expect(db.status).toBe('opening')
  await Promise.all(writes)
  expect(await db.values().all()).toEqual(['small', 'small'])
})

it('a chained batch counts its operations, and starts over after clear()', async () => {
  await db.open()
  const batch = db.batch()
  for (let i = 0; i <= 1_000_000; i++) batch.del('a')
  batch.put('b', 'b', { valueEncoding })
  expect(encode).not.toHaveBeenCalled()
  await batch.clear().put('c', 'c').write()
  expect(await db.keys().all()).toEqual(['c'])
})

it('a chained batch with a huge value writes nothing, and is closed afterwards', async () => {
  await db.open()
  const batch = db.batch().put('a', 'a').put('b', TEXT.repeat(3))
  await expect(batch.write()).rejects.toEqual(coded('VALUE_TOO_LARGE'))
  expect(() => batch.put('c', 'c')).toThrow(coded('LEVEL_BATCH_NOT_OPEN'))
  expect(store.writes).toEqual([])
})

it('counts what a hook adds, even if the hook catches the error', async () => {
  db.hooks.prewrite.add((_, batch) => {
    for (const key of keys(100)) {
      try {
        batch.add({ type: 'put', key, value: key, valueEncoding })
      } catch {}
    }
  })
  await expect(db.put('a', 'a')).rejects.toEqual(TOO_LARGE)
  await expect(db.batch().del('a').write()).rejects.toEqual(TOO_LARGE)
  expect([encode.mock.calls.length, store.writes.flat().length]).toEqual([26, 0])
})

it('does not count what hooks and encodings encode for themselves', async () => {
  await db.open()
  const aside = (value: string): string => {
    db.valueEncoding('utf8').encode(TEXT)
    return value
  }
  db.hooks.prewrite.add(() => void aside(''))
  await db.batch(puts(...keys(20)), { valueEncoding: { ...valueEncoding, encode: aside } })
  expect(await db.count()).toBe(20)
})

it('counts the bytes of text, and not only its characters', async () => {
  const value = '山'.repeat(4 * MIB)
  await expect(db.batch(keys(11).map((key) => ({ type: 'put', key, value })))).rejects.toEqual(TOO_LARGE)
})

it.each(['getMany', 'hasMany'] as const)('%s refuses a large key before it encodes the next', async (method) => {
  await db.open()
  const read = Reflect.apply(db[method], db, [Array(100).fill(TEXT), { keyEncoding: valueEncoding }])
  await expect(read).rejects.toEqual(coded('KEY_TOO_LARGE'))
  expect(encode).toHaveBeenCalledTimes(1)
})

const sparse = Object.assign([], { 2e8: 1 })
const doubled = (times: number): unknown[] => (times === 0 ? [] : Array(2).fill(doubled(times - 1)))

it.each<[string, string, unknown]>([
  ['msgpack', 'a sparse array', { byId: new Map([[1, sparse]]) }],
  ['msgpack', 'repeated text', Array(100).fill(TEXT)],
  ['msgpack', 'repeated bytes', Array(100).fill(new Uint8Array(10 * MIB))],
  ['json', 'a sparse array', { users: [{ byId: sparse }] }],
  ['json', 'a huge result of toJSON()', { user: { toJSON: () => sparse } }],
  ['json', 'repeated text', Array(100).fill(TEXT)],
  ['json', 'repeated names', Array(100).fill({ [TEXT]: 1 })],
  ['json', 'shared members', doubled(60)],
  ['json', 'a large buffer', { file: Buffer.alloc(13 * MIB) }],
  ['tuple', 'repeated text', Array(100).fill(TEXT)],
  ['utf8', 'more bytes than a string can hold', Buffer.alloc(600 * MIB)],
  ['hex', 'long text', TEXT.repeat(3)],
])('%s refuses %s before it encodes', async (valueEncoding, _, value) => {
  await db.open()
  await expect(db.put('a', value, { valueEncoding })).rejects.toEqual(coded('VALUE_TOO_LARGE', 'can have at most'))
})

it('json takes what fits once it is converted, and still reports a cycle', async () => {
  const json = { valueEncoding: 'json' }
  await db.put<string, unknown>('a', [{ sparse, toJSON: () => 1 }, Object.create({ sparse }), Array(2)], json)
  expect(await db.get('a')).toBe('[1,{},[null,null]]')
  const cycle = { text: TEXT, self: {} }
  cycle.self = cycle
  await expect(db.put('a', cycle, json)).rejects.toEqual(coded('BAD_REQUEST', 'circular'))
})
