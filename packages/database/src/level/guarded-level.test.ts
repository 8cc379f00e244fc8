import { beforeEach, expect, it } from 'vitest'
import type { Cordillera } from '../database.js'
import { coded, type FakeStore, fakeDatabase, puts } from '../testing/fake-store.js'

let db: Cordillera
let store: FakeStore

beforeEach(() => {
  ;({ db, store } = fakeDatabase())
})

it('prefix narrows iterators and clear, also in nested sublevels and transactions', async () => {
  const nested = db.sublevel('a').sublevel('b', { keyEncoding: 'hex' })
  await nested.batch(puts('fe', 'ff', 'ff00', 'ffff'))
  await db.batch(puts('a', 'b1', 'b2', 'c'))
  expect(await nested.keys({ prefix: 'ff', lt: 'ffff', reverse: true }).all()).toEqual(['ff00', 'ff'])
  expect(await db.values({ prefix: 'b', gt: 'b1' }).all()).toEqual(['b2'])
  await db.transaction((tx) => tx.sublevel(nested).clear({ prefix: 'ff' }))
  await db.clear({ prefix: 'b' })
  expect(await db.values().all()).toEqual(['fe', 'a', 'c'])
})

it('get and has take the encodings of the call, also in a nested sublevel', async () => {
  const nested = db.sublevel('a').sublevel('b')
  await nested.put('k', '[1]')
  const options = { keyEncoding: 'hex', valueEncoding: 'json' }
  expect([await nested.get('6b', options), await nested.has('6b', options)]).toEqual([[1], true])
  expect([await nested.get('k', {}), await nested.has('6b', {})]).toEqual(['[1]', false])
  await expect(nested.get('k', { valueEncoding: 'none' })).rejects.toEqual(coded('LEVEL_ENCODING_NOT_FOUND'))
  const inherited = Object.create({ signal: AbortSignal.abort() })
  await expect(nested.get('k', inherited)).rejects.toEqual(coded('LEVEL_ABORTED'))
})

it('an abort is an unknown outcome only once a write has begun', async () => {
  await expect(db.put('a', '1', { signal: AbortSignal.abort() })).rejects.toEqual(coded('LEVEL_ABORTED'))
  const [write, transaction] = [new AbortController(), new AbortController()]
  const written = db.put('b', '1', { signal: write.signal })
  write.abort()
  await expect(written).rejects.toEqual(coded('OUTCOME_UNKNOWN'))
  const run = (tx: Cordillera) => tx.put('a', '1').then(() => transaction.abort())
  await expect(db.transaction(run, { signal: transaction.signal })).rejects.toEqual(coded('LEVEL_ABORTED'))
  expect(await db.has('a')).toBe(false)
})

it('the option sublevel takes every call to that sublevel, with its encodings', async () => {
  const sublevel = db.sublevel<string, number>('n', { valueEncoding: 'json' })
  const options = { sublevel }
  await db.put('a', 1, options)
  await db.put('b', 2, options)
  await db.batch<string, number>([{ type: 'put', key: 'c', value: 3 }], options)
  await db.del('b', options)
  expect(await db.add('a', 4, options)).toBe(5)
  expect([await db.get('a', options), db.getSync('a', options), await db.has('a', options)]).toEqual([5, 5, true])
  expect(await db.getEntry('a', options)).toEqual({ value: 5, version: store.writes.length })
  expect(await db.getMany(['a', 'b'], options)).toEqual([5, undefined])
  expect(await db.hasMany(['a', 'b'], options)).toEqual([true, false])
  expect([await db.keys(options).all(), await db.values(options).all()]).toEqual([
    ['a', 'c'],
    [5, 3],
  ])
  await db.put('own', '1')
  await db.clear(options)
  expect(await db.iterator().all()).toEqual([['own', '1']])
})

it.each<[string, (options: object) => Promise<unknown>]>([
  ['get', (options) => db.get('k', options)],
  ['getEntry', (options) => db.getEntry('k', options)],
  ['getMany', (options) => db.getMany(['k'], options)],
  ['has', (options) => db.has('k', options)],
  ['hasMany', (options) => db.hasMany(['k'], options)],
  ['put', (options) => db.put('k', 'v', options)],
  ['del', (options) => db.del('k', options)],
  ['add', (options) => db.add('k', 1, options)],
  ['touch', (options) => db.touch('k', 1, options)],
  ['update', (options) => db.update('k', () => 'v', options)],
  ['batch', (options) => db.batch(puts('k'), options)],
  ['clear', (options) => db.clear(options)],
])('%s rejects, and never throws, for a foreign sublevel or an aborted signal', async (_, call) => {
  await db.open()
  const sublevel = fakeDatabase().db.sublevel('s')
  await expect(call({ sublevel })).rejects.toEqual(coded('BAD_REQUEST', 'a sublevel of this database'))
  await expect(call({ signal: AbortSignal.abort() })).rejects.toEqual(coded('LEVEL_ABORTED'))
  expect(store.writes).toEqual([])
})

it('a read never sees a later write, however long it takes', async () => {
  await db.put('k', 'old')
  let release!: () => void
  store.readsWaitFor = new Promise<void>((resolve) => (release = resolve))
  const reads = Promise.all([db.get('k'), db.getMany(['k', 'l']), db.values().all()])
  const writes = Promise.all([db.put('k', 'new'), db.batch(puts('l')), db.add('m')])
  release()
  expect(await reads).toEqual(['old', ['old', undefined], ['old']])
  await writes
  expect(await db.values().all()).toEqual(['new', 'l', '1'])
})

it('checks reach the store while the database opens, but no hook or listener', async () => {
  const seen: string[] = []
  db.hooks.prewrite.add(({ key }) => seen.push(key))
  db.on('write', (operations) => seen.push(`${operations.length} written`))
  await expect(db.batch([{ type: 'check', key: 'a', ifVersion: 1 }])).rejects.toEqual(coded('VERSION_MISMATCH'))
  await db.batch([{ type: 'check', key: 'a', ifVersion: 0 }, ...puts('b')])
  expect(seen).toEqual(['b', '1 written'])
})

it('a chained batch refuses what abstract-level would get wrong', async () => {
  const [a, b] = [db.sublevel('a'), db.sublevel('b')]
  await a.open()
  const check: object = { type: 'check' }
  expect(() => db.batch().del('k', check)).toThrow(coded('BAD_REQUEST', 'the type "check"'))
  expect(() => a.batch().del('k', { sublevel: b })).toThrow(coded('BAD_REQUEST', 'outside its sublevel'))
})

it('calls on spans encode their keys', async () => {
  const hex = { keyEncoding: 'hex' }
  await Promise.all([db.approximateSize({ prefix: '61', ...hex }), db.compactRange('a', 'b'), db.presplit(['61'], hex)])
  const span = { start: expect.stringMatching(/shop.?a$/s), end: expect.stringMatching(/shop.?b$/s) }
  expect(store.spanCalls).toEqual([span, span, [span.start]])
})

it('calls on spans keep their keys while they wait for the database to open', async () => {
  const [start, end, options] = [Buffer.from('a'), Buffer.from('b'), { keyEncoding: 'buffer' }]
  const keys = [start]
  await db.close()
  const calls = [
    db.open(),
    db.approximateSize(start, end, options),
    db.compactRange(start, end, options),
    db.presplit(keys, options),
  ]
  expect(db.status).toBe('opening')
  for (const key of [start, end]) key.fill('z')
  keys.push(end)
  await Promise.all(calls)
  const span = { start: expect.stringMatching(/shop.?a$/s), end: expect.stringMatching(/shop.?b$/s) }
  expect(store.spanCalls).toEqual([span, span, [span.start]])
})

it('calls on spans take a sublevel, with its prefix and its encoding', async () => {
  const sublevel = db.sublevel('a').sublevel<Buffer, string>('b', { keyEncoding: 'buffer' })
  const [low, high] = [Buffer.of(0xfe), Buffer.of(0xff)]
  await db.approximateSize({ sublevel })
  await db.approximateSize({ prefix: low, sublevel })
  await db.compactRange(low, high, { sublevel })
  await db.presplit([low], { sublevel })
  const key = (own: string) => expect.stringMatching(new RegExp(`shop.?!a!!b${own}$`, 's'))
  const span = { start: key('!\xfe'), end: key('!\xff') }
  expect(store.spanCalls).toEqual([{ start: key('!'), end: key('"') }, span, span, [span.start]])
  await expect(db.compactRange({ sublevel: {} as never })).rejects.toEqual(coded('BAD_REQUEST', 'a sublevel of'))
})

it('calls on spans take the first parts of a tuple', async () => {
  const sublevel = db.sublevel<[string, number], string>('o', { keyEncoding: 'tuple' })
  await db.approximateSize({ prefix: ['a'], sublevel })
  await db.compactRange(['a'], ['b'], { sublevel })
  await db.presplit([['a']], { sublevel })
  const key = (own: string) => expect.stringMatching(new RegExp(`!o!\x02${own}$`))
  const start = key('a\x00')
  expect(store.spanCalls).toEqual([{ start, end: key('a\x00\xff') }, { start, end: key('b\x00') }, [start]])
  // @ts-expect-error: the first part is a string
  await db.presplit([[1]], { sublevel })
})
