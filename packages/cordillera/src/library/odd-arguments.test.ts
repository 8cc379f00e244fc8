// `test/stored-bytes.test.ts` crosses each way to write with each encoding. These are the other cases.
import { runInNewContext } from 'node:vm'
import { describe, expect, it, onTestFinished } from 'vitest'
import { connect, importLevel, open } from '../index.js'

// biome-ignore lint/suspicious/noExplicitAny: the point is to pass what the types forbid.
type Any = any

async function opened(options: object = {}): Promise<Any> {
  const db = open(':memory:', options)
  onTestFinished(() => db.close())
  await db.open()
  return db
}

const encodingOf = (encode: (data: Any) => unknown) => ({ format: 'buffer', encode, decode: String })
const BAD_REQUEST = { code: 'BAD_REQUEST' }

describe.each(['json', 'msgpack'])('a value in %s', (valueEncoding) => {
  it.each<[string, (db: Any, value: object) => Promise<unknown>]>([
    ['put', (db, value) => db.put('k', value)],
    ['a batch', (db, value) => db.batch([{ type: 'put', key: 'k', value }])],
    ['a chained batch', (db, value) => db.batch().put('k', value).write()],
    ['a transaction', (db, value) => db.transaction((tx: Any) => tx.put('k', value))],
    ['update', (db, value) => db.update('k', () => value)],
  ])('has each getter and toJSON() called once by %s', async (_, write) => {
    const db = await opened({ valueEncoding })
    const calls = { getter: 0, toJSON: 0 }
    const order = {
      get id() {
        return ++calls.getter
      },
      total: { toJSON: () => ++calls.toJSON },
      notes: {},
    }
    await write(db, { orders: [order] })
    expect(await db.get('k')).toEqual({ orders: [{ id: 1, total: 1, notes: {} }] })
    expect(calls).toEqual({ getter: 1, toJSON: 1 })
  })
})

it("an application's own encoding named json gets the value itself", async () => {
  const encode = (data: Any) => `${data.members.length}`
  const db = await opened({ valueEncoding: { name: 'json', format: 'utf8', encode, decode: Number } })
  await db.put('k', { members: Array(2e8) })
  expect(await db.get('k')).toBe(2e8)
})

describe('a reused buffer', () => {
  it('does not change a write that is queued', async () => {
    const db = await opened({ valueEncoding: 'buffer' })
    const keys = Array.from({ length: 6_000 }, (_, i) => String(1_000 + i))
    const value = Buffer.alloc(4)
    await Promise.all(keys.map((key) => db.put(key, value.fill(key))))
    expect((await db.values().all()).map(String)).toEqual(keys)
  })

  it('may serve an encoding for all keys, values and bounds of one call', async () => {
    const scratch = Buffer.alloc(1)
    const encoding = encodingOf((letter) => scratch.fill(letter))
    const db = await opened({ keyEncoding: encoding, valueEncoding: encoding })
    await db.put('a', 'A')
    await db.batch(['b', 'c', 'd'].map((key) => ({ type: 'put', key, value: key.toUpperCase() })))
    await db.batch().put('e', 'E').del('d').put('f', 'F').write()
    expect(await db.getMany(['a', 'b', 'd', 'e'])).toEqual(['A', 'B', undefined, 'E'])
    expect(await db.keys({ gte: 'b', lt: 'f' }).all()).toEqual(['b', 'c', 'e'])
  })

  const key = Buffer.alloc(1)
  it.each<[string, (level: Any) => Promise<unknown>, unknown, string?]>([
    ['get', (level) => level.get(key), '1', '1'],
    ['getMany', (level) => level.getMany([key]), ['1'], '1'],
    ['has', (level) => level.has(key), true, '1'],
    ['hasMany', (level) => level.hasMany([key]), [true], '1'],
    ['values', (level) => level.values({ gte: key }).all(), ['1'], '1'],
    ['add', (level) => level.add(key), 2, '2'],
    ['del', (level) => level.del(key), undefined],
    ['clear', (level) => level.clear({ gte: key }), undefined],
  ])('does not change %s while its sublevel opens', async (_, call, result, left) => {
    const db = await opened()
    await db.put('!s!a', '1')
    key.fill('a')
    const called = call(db.sublevel('s', { keyEncoding: 'buffer' }))
    key.fill('z')
    expect(await called).toEqual(result)
    expect(await db.get('!s!a')).toBe(left)
  })
})

describe('an object that is used while the database opens', () => {
  it('is stored as it was at each call', async () => {
    const db: Any = open(':memory:', { keyEncoding: 'tuple', valueEncoding: 'msgpack' })
    onTestFinished(() => db.close())
    const valueAt = (n: number) => ({
      list: [{ n }],
      at: new Date(n),
      map: new Map([['set', new Set([n])]]),
      bytes: Buffer.from([n]),
    })
    const [key, value] = [[1], valueAt(1)]
    const first = db.put(key, value)
    key[0] = value.list[0]!.n = value.bytes[0] = value.at.setTime(2)
    value.map.get('set')!.add(2).delete(1)
    const second = db.batch([{ type: 'put', key, value }])
    key[0] = value.list[0]!.n = 3
    await Promise.all([first, second])
    expect(await db.iterator().all()).toEqual([1, 2].map((n) => [[n], valueAt(n)]))
  })

  it('stays the same object if it is a constant, but not if a frozen one has members that change', async () => {
    const constant = Object.freeze({ inner: Object.freeze([Number.NaN]) })
    const encode = (value: Any) => (value[0] === constant && value[1] === constant ? 'same' : JSON.stringify(value))
    const db: Any = open(':memory:', { valueEncoding: { name: 'marks', format: 'utf8', encode, decode: String } })
    onTestFinished(() => db.close())
    const [list, date] = [[1], Object.freeze(new Date(0))]
    const writes = [db.put('a', [constant, constant]), db.put('b', Object.freeze({ list })), db.put('c', date)]
    list[0] = date.setTime(2)
    await Promise.all(writes)
    expect(await db.values().all()).toEqual(['same', '{"list":[1]}', '"1970-01-01T00:00:00.000Z"'])
  })

  it('keeps its private fields, and is refused if it contains itself', async () => {
    class Price {
      #cents = 5
      toJSON() {
        return this.#cents
      }
    }
    const db: Any = open(':memory:', { valueEncoding: 'msgpack' })
    onTestFinished(() => db.close())
    const cycle: Any = {}
    cycle.left = cycle.right = cycle
    await Promise.all([db.put('a', [new Price()]), expect(db.put('b', cycle)).rejects.toMatchObject(BAD_REQUEST)])
    expect(await db.get('a')).toEqual([5])
  })
})

describe.each(['opening', 'open'])('options that change after the call, while the database is %s,', (status) => {
  async function database(): Promise<Any> {
    const db = open(':memory:')
    onTestFinished(() => db.close())
    if (status === 'open') await db.open()
    return db
  }

  it.each<[string, (db: Any, options: object) => Promise<unknown>]>([
    ['put', (db, options) => db.put('k', '1', options)],
    ['a sublevel', (db, options) => db.sublevel('s').put('k', '1', options)],
    ['a batch', (db, options) => db.batch([{ type: 'put', key: 'k', value: '1' }], options)],
    ['an operation', (db, options) => db.batch([Object.assign(options, { type: 'put', key: 'k', value: '1' })])],
    ['add', (db, options) => db.add('k', 1, options)],
    ['update', (db, options) => db.update('k', () => '1', options)],
  ])('keep their expiry in %s', async (_, write) => {
    const db = await database()
    const options: Any = { ttl: 3_600_000 }
    const writing = write(db, options)
    delete options.ttl
    await writing
    expect(await db.entries().all()).toMatchObject([{ expiresAt: expect.any(Number) }])
  })

  it.each<[string, (db: Any, options: object) => Promise<unknown>]>([
    ['put', (db, options) => db.put('k', '1', options)],
    ['del', (db, options) => db.del('k', options)],
    ['touch', (db, options) => db.touch('k', 3_600_000, options)],
  ])('keep their condition in %s', async (_, write) => {
    const db = await database()
    const earlier = db.put('k', '5')
    const options: Any = { ifVersion: 1 }
    const writing = write(db, options)
    delete options.ifVersion
    await expect(writing).rejects.toMatchObject({ code: 'VERSION_MISMATCH' })
    await earlier
  })

  it('keep the encoding of a read, and the isolation of a transaction', async () => {
    const db = await database()
    const options: Any = { valueEncoding: 'json' }
    const isolation: Any = { isolation: 'snapshot' }
    const calls = [db.get('k', options), db.getMany(['k'], options), db.transaction(() => 'ran', isolation)]
    options.valueEncoding = 'unknown'
    isolation.isolation = 'unknown'
    expect(await Promise.all(calls)).toEqual([undefined, [undefined], 'ran'])
  })
})

describe('bytes', () => {
  it('are refused once their buffer is detached', async () => {
    const db = await opened({ valueEncoding: 'view' })
    const value = new Uint8Array(8)
    structuredClone(value.buffer, { transfer: [value.buffer] })
    for (const detached of [value, value.buffer]) await expect(db.put('k', detached)).rejects.toMatchObject(BAD_REQUEST)
  })

  it('may be empty, in any kind of view', async () => {
    const db = await opened({ valueEncoding: 'view' })
    const empty = [Buffer.alloc(0), new Uint8Array(8).subarray(8), new DataView(new SharedArrayBuffer(0))]
    await db.batch(empty.map((value, i) => ({ type: 'put', key: `${i}`, value })))
    expect((await db.values().all()).map(({ length }: Uint8Array) => length)).toEqual([0, 0, 0])
  })

  it('keep their true length', async () => {
    const db = await opened({ valueEncoding: 'buffer' })
    await db.put('k', Object.defineProperty(Buffer.from('abc'), 'length', { value: 100 }))
    expect(String(await db.get('k'))).toBe('abc')
  })

  it('of a subclass are stored as they are while the database opens', async () => {
    class Id extends Uint8Array {
      constructor(id: number) {
        super([0, id])
      }
    }
    const db = open<Uint8Array, Uint8Array>(':memory:', { keyEncoding: 'view', valueEncoding: 'view' })
    onTestFinished(() => db.close())
    await Promise.all([1, 2].map((id) => db.put(new Id(id), new Id(id))))
    expect((await db.iterator({ keyEncoding: 'hex', valueEncoding: 'hex' }).all()).join(' ')).toBe(
      '0001,0001 0002,0002',
    )
  })

  it('are required of an encoding by every call', async () => {
    const junk = encodingOf((data) => data.length)
    const db = await opened({ keyEncoding: junk })
    const session = db.session()
    const calls = [
      () => db.getSync('k'),
      () => db.get('k'),
      () => db.add('k'),
      () => db.clear({ gte: 'k' }),
      () => db.keys({ prefix: 'k' }).all(),
      () => db.count({ gte: 'k' }),
      () => db.watch({ key: 'k' }),
      () => db.approximateSize('a', 'z'),
      () => db.transaction((tx: Any) => tx.put('k', 'v')),
      () => db.update('k', () => 'v', { keyEncoding: 'utf8', valueEncoding: junk }),
      () => session.put('k', 'v', { keyEncoding: 'utf8', valueEncoding: junk }),
    ]
    for (const call of calls) await expect(async () => call(), String(call)).rejects.toThrow(/returned a number/)
  })

  it('are not required for a bound that is undefined', async () => {
    const db = await opened({
      keyEncoding: { name: 'mine', format: 'utf8', encode: JSON.stringify, decode: JSON.parse },
    })
    await db.put(1, 'v')
    expect(await db.iterator({ gte: undefined, lt: undefined }).all()).toEqual([[1, 'v']])
  })
})

describe('data that an encoding would lose', () => {
  const promise = Promise.resolve('text')
  // biome-ignore lint/suspicious/noThenProperty: the queries of ORMs look like this.
  const query = { then() {}, toString: () => '00', toJSON: () => '00' }

  it.each<[string, unknown, string]>([
    ['an object', { user: 1 }, '"json"'],
    ['an object without a prototype', Object.create(null), '"json"'],
    ['an object with a field toString', { toString: 'a' }, '"json"'],
    ['an object of another realm', runInNewContext('({})'), '"json"'],
    ['an instance of a class', new (class User {})(), '"json"'],
    ['an iterator', new Map().keys(), '"json"'],
    ['a Map', new Map([['a', 1]]), 'valueEncoding "msgpack"'],
    ['a Date', new Date(1), 'toISOString()'],
    ['a promise', promise, 'await it'],
    ['a query', query, 'await it'],
    ['a function', () => 'a', 'a function'],
    ['a symbol', Symbol('a'), 'a symbol'],
    ['an array of objects', [{}], '"json"'],
    ['an array of arrays', [[1], [2]], '"tuple"'],
    ['an array of buffers', [Buffer.of(255)], '"tuple"'],
    ['an array with an unset member', ['user', undefined], '"tuple"'],
    ['an array with a comma', ['a,b', 'c'], '"tuple"'],
  ])('is refused if it is %s', async (_, data, advice) => {
    const db = await opened()
    const refusal = { ...BAD_REQUEST, message: expect.stringContaining(advice) }
    for (const encoding of ['utf8', 'buffer', 'view', 'hex', 'base64']) {
      await expect(db.put('k', data, { valueEncoding: encoding })).rejects.toMatchObject(refusal)
      await expect(db.put(data, 'v', { keyEncoding: encoding })).rejects.toMatchObject(refusal)
    }
    expect(await db.keys().all()).toEqual([])
  })

  it.each<[string, (db: Any) => Any]>([
    ['a database', (db) => db],
    ['a plain sublevel of a json database', (db) => db.sublevel('s')],
  ])('is refused by every call of %s', async (name, levelOf) => {
    const db = await opened(name.includes('json') ? { keyEncoding: 'json', valueEncoding: 'json' } : {})
    const level = levelOf(db)
    const session = level.session()
    const object = { user: 1 }
    const calls = [
      () => level.put('k', object),
      () => level.batch([{ type: 'put', key: 'k', value: object }]),
      () => level.batch().put('k', object),
      () => db.put('k', object, { sublevel: level }),
      () => level.transaction((tx: Any) => tx.put('k', object)),
      () => level.transaction((tx: Any) => tx.get(object)),
      () => level.update('k', () => object),
      () => level.update(object, () => 'v'),
      ...['get', 'getSync', 'getEntry', 'has', 'del', 'add'].map((method) => () => level[method](object)),
      () => level.getMany([object]),
      () => level.touch(object, 1_000),
      () => level.batch([{ type: 'check', key: object, ifVersion: 0 }]),
      ...['keys', 'clear', 'watch', 'mirror'].flatMap((method) =>
        ['prefix', 'gte'].map((option) => () => level[method]({ [option]: object })),
      ),
      () => level.keys().seek(object),
      () => level.watch({ key: object }),
      () => db.compactRange(object, 'z', { sublevel: level }),
      () => session.put('k', object),
      () => session.put(object, 'v'),
      () => session.lock('name', { value: object }),
      () => session.campaign('name', object),
      () => {
        level.hooks.prewrite.add((_: Any, batch: Any) => batch.add({ type: 'put', key: 'index', value: object }))
        return level.put('k', 'v').catch((error: Error) => Promise.reject(error.cause))
      },
    ]
    for (const call of calls) await expect(async () => call(), String(call)).rejects.toThrow('cannot store an object')
    expect(await db.keys().all()).toEqual([])
  })

  it.each(['json', 'msgpack'])('is refused if it is a promise anywhere in a %s value', async (valueEncoding) => {
    const db = await opened({ valueEncoding })
    for (const value of [promise, query, [promise], { user: { name: promise } }, { toJSON: () => promise }])
      await expect(db.put('k', value)).rejects.toMatchObject({
        ...BAD_REQUEST,
        message: expect.stringMatching(/promise/i),
      })
    await db.put('k', { empty: {}, hidden: { promise, toJSON: () => 1 } })
    expect(await db.get('k')).toEqual({ empty: {}, hidden: 1 })
  })

  it.each([
    ['hex', '0x1234'],
    ['hex', 'abc'],
    ['base64', '{"a":1}'],
    ['base64', 'YQ==YQ=='],
    ['base64', '\n'],
  ])('is refused if it is not %s, like %j', async (keyEncoding, key) => {
    await expect((await opened({ keyEncoding })).put(key, 'v')).rejects.toThrow('whole bytes')
  })

  it.each<[string, unknown, string]>([
    ['utf8', 1n, '1'],
    ['utf8', ['user', 1, true], 'user,1,true'],
    ['utf8', new URL('https://example.org/a,b'), 'https://example.org/a,b'],
    ['utf8', '[object Object]', '[object Object]'],
    ['hex', 'FF00', 'ff00'],
    ['base64', '-_8', '+/8='],
    ['base64', 'YWJj\r\nYQ==\n', 'YWJjYQ=='],
  ])('does not include the %s value %o', async (valueEncoding, value, read) => {
    const db = await opened({ valueEncoding })
    await db.put('k', value)
    expect(await db.get('k')).toBe(read)
  })
})

// Another copy of `level-transcoder` does this to the encodings in a forwarded `write` event.
it('has encodings that can be copied', async () => {
  const db = await opened({ valueEncoding: 'json' })
  const valueEncoding = { ...db.valueEncoding() }
  await db.put('k', [1], { valueEncoding })
  expect(await db.get('k', { valueEncoding })).toEqual([1])
})

it('handles the rejection of an async encoding or update, also from another realm', async () => {
  const db = await opened()
  const fail = runInNewContext('async () => { throw new Error("unhandled") }')
  await expect(db.put('k', 'v', { valueEncoding: encodingOf(fail) })).rejects.toThrow(/returned a promise/)
  await expect(db.update('k', fail)).rejects.toThrow(/must not be async/)
})

describe.each<[string, (options: object) => object]>([
  ['defaults', (options) => Object.create(options)],
  [
    'the getters of a class',
    (options) => {
      class Options {}
      for (const [name, value] of Object.entries(options))
        Object.defineProperty(Options.prototype, name, { get: () => value })
      return new Options()
    },
  ],
])('options that are inherited from %s', (_, inherit) => {
  it('keep their condition', async () => {
    const db = await opened({ valueEncoding: 'json' })
    const sublevel = db.sublevel('s')
    await db.put('k', 1)
    await sublevel.put('k', '1')
    const absent = inherit({ ifVersion: 0 })
    for (const level of [db, sublevel]) {
      const calls = [
        () => level.put('k', 2, absent),
        () => level.del('k', absent),
        () => level.touch('k', 1_000, absent),
        () => level.batch([{ type: 'del', key: 'k' }], absent),
        () => level.batch([inherit({ type: 'del', key: 'k', ifVersion: 0 })]),
        () => level.batch().put('k', 2, absent).write(),
        () => level.batch().del('k', absent).write(),
      ]
      for (const call of calls) await expect(call(), String(call)).rejects.toMatchObject({ code: 'VERSION_MISMATCH' })
      await expect(level.update('k', () => 2, absent)).rejects.toMatchObject(BAD_REQUEST)
    }
  })

  it.each([{ ifVersion: 0 }, { while: {} }, { idempotencyKey: 'once' }])(
    'are refused by a call that does not take the condition %j',
    async (condition) => {
      const db = await opened()
      for (const level of [db, db.sublevel('s')]) {
        await expect(level.clear(inherit(condition))).rejects.toMatchObject(BAD_REQUEST)
        await expect(async () => level.entries(inherit(condition))).rejects.toMatchObject(BAD_REQUEST)
      }
    },
  )

  it.each([{ start: 'x' }, { end: 'a' }, { key: 'x' }, { keyspace: 'other' }, { prefix: undefined }])(
    'do not let clear() take %o for everything',
    async (range) => {
      const db = await opened()
      for (const level of [db, db.sublevel('s')]) {
        await level.put('k', 'v')
        await expect(level.clear(inherit(range))).rejects.toMatchObject(BAD_REQUEST)
        expect(await level.has('k')).toBe(true)
      }
    },
  )

  it('keep their bounds and expiry', async () => {
    const db = await opened()
    for (const key of ['a', 'b', 'c']) await db.put(key, 'v', inherit({ ttl: 60_000 }))
    await db.clear(inherit({ lt: 'b' }))
    expect(await db.keys().all()).toEqual(['b', 'c'])
    expect(await db.entries(inherit({ gt: 'b' })).all()).toMatchObject([{ key: 'c', expiresAt: expect.any(Number) }])
  })

  it('apply when a database opens again', async () => {
    const db = await opened()
    await db.close()
    await expect(db.open(inherit({ errorIfExists: true }))).rejects.toMatchObject({ cause: { code: 'LEVEL_EXISTS' } })
  })

  it('apply to a database and a sublevel', async () => {
    const db = await opened(inherit({ keyspace: 'other', valueEncoding: 'json' }))
    expect([db.keyspace, db.valueEncoding().name]).toEqual(['other', 'json'])
    expect(db.sublevel('s', inherit({ keyEncoding: 'tuple' })).keyEncoding().commonName).toBe('tuple')
  })
})

describe.each<[string, (db: Any) => Any]>([
  ['a database', (db) => db],
  ['a sublevel', (db) => db.sublevel('s')],
])('an instance of a class that is passed to %s', (_, levelOf) => {
  it('may have members that are named like options', async () => {
    class Unrelated {
      get start() {
        return 'a'
      }
      get isolation() {
        return 'none'
      }
      reverse() {}
      limit() {}
      onDecodeError() {}
    }
    const instance = (fields = {}) => Object.assign(new Unrelated(), fields)
    const level = levelOf(await opened())
    await level.batch([instance({ type: 'put', key: 'a', value: 'v' })], instance())
    await level.batch().put('b', 'v', instance()).write(instance())
    await level.sublevel('inner', instance()).del('k', instance())
    await level.put('c', 'v', instance())
    await level.update('c', () => 'w', instance())
    await level.touch('c', 60_000, instance())
    await level.add('d', 1, instance())
    await level.session(instance()).close()
    await expect(level.clear(instance({ gte: 'a' }))).rejects.toMatchObject(BAD_REQUEST)
    await level.del('d', instance())
    expect(await level.getEntry('c', instance())).toMatchObject({ value: 'w' })
    expect(await level.keys(instance()).all()).toEqual(['a', 'b', 'c'])
    expect(await level.entries(instance()).all()).toHaveLength(3)
  })

  it.each(['prefix', 'sublevel', 'snapshot'])('does not clear everything if its %s is a method', async (name) => {
    class Range {
      [name]() {
        return 'x'
      }
    }
    await expect(levelOf(await opened()).clear(new Range())).rejects.toMatchObject(BAD_REQUEST)
  })

  it('is the `this` of its callbacks', async () => {
    class Listener {
      readonly #heard: string[]
      constructor(heard: string[]) {
        this.#heard = heard
      }
      onVersion() {
        this.#heard.push('version')
      }
      onDecodeError() {
        this.#heard.push('undecodable')
      }
    }
    const heard: string[] = []
    const listener = new Listener(heard)
    const level = levelOf(await opened())
    await level.put('k', 'v', listener)
    await level.del('k', listener)
    await level.batch([{ type: 'put', key: 'k', value: 'v' }], listener)
    await level.batch().put('k', 'v').write(listener)
    await level.update('k', () => 'w', listener)
    await level.transaction((tx: Any) => tx.put('k', 'not JSON'), listener)
    expect(heard.splice(0)).toEqual(Array(6).fill('version'))

    const mirror = await level.mirror(Object.assign(new Listener(heard), { valueEncoding: 'json' }))
    await mirror.close()
    expect(heard).toEqual(['undecodable'])
  })
})

it('does not take the names of an application for its internal options', async () => {
  const db = await opened()
  await db.put('k', 'v')
  expect(await db.get('k', { onFound: true })).toBe('v')
  expect(await db.getEntry('k', { onFound: () => {} })).toMatchObject({ value: 'v' })
})

it('refuses a location in place of the options of db.open(), and stays open', async () => {
  const db = await opened()
  await expect(db.open('./data')).rejects.toMatchObject(BAD_REQUEST)
  expect(db.status).toBe('open')
})

it.each([undefined, null])('does not take the keyspace %s for the default one', async (keyspace: Any) => {
  const calls = [
    () => open(':memory:', { keyspace }),
    () => connect([], { keyspace }),
    () => importLevel('source', 'target', { keyspace }),
  ]
  for (const call of calls) await expect(async () => call()).rejects.toThrow(`keyspace is ${keyspace}`)
})

it('refuses half a signal before it writes', async () => {
  const db = await opened()
  await expect(db.put('k', 'v', { signal: { addEventListener() {} } })).rejects.toMatchObject(BAD_REQUEST)
  expect(await db.has('k')).toBe(false)
})

it.each<[string, (db: Any, key: string) => Promise<void>]>([
  ['put', (db, key) => db.put(key, 'v')],
  ['a chained batch', (db, key) => db.batch().put(key, 'v').write()],
])('ends a hook that keeps calling %s before the stack overflows', async (_, write) => {
  const db = await opened()
  const writes: Promise<unknown>[] = []
  const outcomeOf = async (key: string) => write(db, key)
  db.hooks.prewrite.add(({ key }: Any) => writes.push(outcomeOf(`${key}+`).catch((error) => error)))
  await db.put('k', 'v')
  expect((await Promise.all(writes)).filter(Boolean)).toMatchObject([BAD_REQUEST])
  await db.close()
})
