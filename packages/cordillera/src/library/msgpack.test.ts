import { expect, it, onTestFinished, vi } from 'vitest'
import { type Cordillera, connect, open } from '../index.js'
import { freeAddress } from '../testing/free-address.js'
import { scratchPath } from '../testing/scratch-path.js'

const msgpack = { valueEncoding: 'msgpack' }
const value = { at: new Date(5), tags: new Map([[1n, new Set([Buffer.from('a')])]]) }
type Value = typeof value

async function opened<K, V>(db: Cordillera<K, V>): Promise<Cordillera<K, V>> {
  onTestFinished(() => db.close())
  await db.open()
  return db
}

const databases: Record<string, () => Promise<Cordillera<string, Value>>> = {
  'open()': async () => open(':memory:', msgpack),
  'connect()': async () => {
    const peer = await freeAddress()
    await opened(open(scratchPath(), { peer, http: await freeAddress(), init: true }))
    return connect(peer, msgpack)
  },
  'a sharer': async () => {
    const { location } = await opened(open(scratchPath()))
    // A second copy of the package can only use the socket.
    vi.resetModules()
    return (await import('./open.js')).open(location, msgpack)
  },
}

it.each(Object.keys(databases))('%s takes msgpack for itself and for its sublevels', async (name) => {
  const db = await opened(await databases[name]!())
  for (const level of [db, db.sublevel('outer').sublevel<string, Value>('inner', msgpack)]) {
    const watch = level.watch({ key: 'a' })
    await level.put('a', value)
    expect((await watch.next()).value?.events).toEqual([{ type: 'put', key: 'a', value }])
    await using snapshot = db.snapshot()
    await level.transaction(async (tx) => tx.put('b', (await tx.get('a'))!))
    await level.batch().del('a').put('c', value).write()
    expect(await level.get('a', { snapshot })).toEqual(value)
    expect(await level.values().all()).toEqual([value, value])
    expect((await level.mirror()).get('c')).toEqual(value)
  }
  expect(await db.transaction((tx) => tx.sublevel(['outer', 'inner'], msgpack).get('b'))).toEqual(value)
})

it('takes msgpack in the first call that names it', async () => {
  const db = await opened(open<string, unknown>(':memory:'))
  // Each sublevel has its own table of encodings.
  const fresh = () => db.sublevel<string, unknown>('s', {})
  await fresh().put('a', value, msgpack)
  await db.batch([{ type: 'put', key: 'b', value, sublevel: fresh(), ...msgpack }])
  const level = fresh()
  await level.open()
  const found = [
    level.getSync('a', msgpack),
    await fresh().get('b', msgpack),
    ...(await fresh().getMany(['a'], msgpack)),
    ...(await fresh().values(msgpack).all()),
    (await fresh().getEntry('a', msgpack))?.value,
    (await fresh().mirror(msgpack)).get('a'),
    await db.transaction((tx) => tx.get('!s!a', msgpack)),
  ]
  expect(found).toEqual(Array(8).fill(value))
})

it("prefers the application's own encoding of that name", async () => {
  const own = { name: 'msgpack', format: 'utf8', encode: (text: string) => `<${text}`, decode: String } as const
  const db = await opened(open(':memory:', { valueEncoding: own }))
  await db.put('a', '1')
  await db.put('b', '2', msgpack)
  expect(await db.values().all()).toEqual(['<1', '<2'])
})

it('reports values in other encodings, and refuses counters', async () => {
  const db = await opened(open<string, unknown>(':memory:', msgpack))
  await db.put('json', { a: 1 }, { valueEncoding: 'json' })
  await expect(db.get('json')).rejects.toMatchObject({ code: 'LEVEL_DECODE_ERROR' })
  await expect(db.put('a', { run() {} })).rejects.toMatchObject({ code: 'BAD_REQUEST' })
  await expect(db.add('n')).rejects.toMatchObject({ code: 'BAD_REQUEST' })
  await expect(db.sublevel('s', msgpack).add('n')).rejects.toMatchObject({ code: 'BAD_REQUEST' })
  expect(await db.keys().all()).toEqual(['json'])
  expect(await db.sublevel('counters', { valueEncoding: 'json' }).add('n')).toBe(1)
})

it.each(['msgpack', 'json'])('names the key whose value is not in %s', async (valueEncoding) => {
  const db = await opened(open<unknown, unknown>(':memory:', { keyEncoding: 'tuple', valueEncoding }))
  const create = () => db.sublevel<unknown, unknown>('s', { keyEncoding: 'tuple', valueEncoding })
  const bad = ['b', 2]
  const named = { code: 'LEVEL_DECODE_ERROR', message: expect.stringContaining('["b",2]'), cause: expect.any(Error) }
  for (const level of [db, create() as unknown as typeof db]) {
    await level.batch(['a', 'c'].map((name) => ({ type: 'put', key: [name], value: 1 })))
    await level.put(bad, '{broken', { valueEncoding: 'utf8' })
    const oneByOne = async () => {
      for await (const _ of level.values({ gte: ['a'] }));
    }
    const reads = [
      () => level.get(bad),
      async () => level.getSync(bad),
      () => level.getEntry(bad),
      () => level.getMany([['a'], ['absent'], bad, ['c']]),
      () => level.update(bad, () => 1),
      () => level.iterator().all(),
      () => level.values({ reverse: true }).all(),
      () => level.entries().nextv(3),
      oneByOne,
      () => level.mirror(),
      () => level.transaction((tx) => tx.get(bad)),
      () => level.transaction((tx) => tx.values().all()),
    ]
    for (const read of reads) await expect(read()).rejects.toMatchObject(named)
    // A failed read does not confuse the next one.
    await using values = level.values()
    await expect(values.nextv(3)).rejects.toMatchObject(named)
    values.seek(bad)
    await expect(values.next()).rejects.toMatchObject(named)
  }
  // This sublevel is still opening.
  await expect(create().values().all()).rejects.toMatchObject(named)
})

it('finds keys in msgpack, but does not sort them by their value', async () => {
  const db = await opened(open<unknown, string>(':memory:', { keyEncoding: 'msgpack' }))
  for (const key of [-1, 1, 'aa', 'b']) await db.put(key, '')
  expect(await db.keys().all()).toEqual([1, 'b', 'aa', -1])
})
