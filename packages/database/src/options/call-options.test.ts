import { beforeEach, expect, it } from 'vitest'
import type { Cordillera } from '../database.js'
import { coded, fakeDatabase, puts } from '../testing/fake-store.js'

let db: Cordillera

beforeEach(() => {
  db = fakeDatabase().db
})

it.each<[string, (options: never) => Promise<unknown>, unknown]>([
  ['milliseconds as "ttl"', (options) => db.put('k', 'v', options), { ttlMs: 1 }],
  ['milliseconds as "ttl"', (options) => db.put('k', 'v', options), { expiresInSeconds: 1 }],
  ['"sync: false" to open()', (options) => db.put('k', 'v', options), { noSync: true }],
  ['milliseconds as "ttl"', (options) => db.put('k', 'v', options), { expiresIn: 3_600_000 }],
  ['milliseconds as "ttl"', async (options) => db.batch().put('k', 'v', options), { EX: 60 }],
  ['or 0 if the key must be absent', (options) => db.put('k', 'v', options), { ifNotExists: true }],
  ['as "ifVersion"', (options) => db.sublevel('s').del('k', options), { 'If-Match': '"1"' }],
  ['as "ifVersion"', (operation) => db.batch([operation]), { type: 'del', key: 'k', ConditionExpression: 'a' }],
  ['as "while"', (options) => db.batch(puts('k'), options), { lock: {} }],
  ['as "signal"', (options) => db.get('k', options), { timeoutMs: 1 }],
  ['milliseconds as "ttl"', (options) => db.put('k', 'v', options), { TTL: 60 }],
  ['pass a "snapshot"', (options) => db.get('k', options), { revision: 1 }],
  ['no option "range_end"', (options) => db.del('a', options), { range_end: 'c' }],
  ['use "lte"', (options) => db.clear(options), { le: 'a' }],
  ['no option "maxAge"; it takes', (options) => db.del('k', options), { maxAge: 1 }],
  ['no option "ttl"', (options) => db.sublevel('s').del('k', options), { ttl: 1 }],
  ['no option "ttl"', (options) => db.batch().put('k', 'v').write(options), { ttl: 1 }],
  ['"ifVersion"', (operation) => db.batch([operation]), { type: 'del', key: 'k', ifversion: 1 }],
  ['did you mean "prefix"', (options) => db.clear(options), { prefxi: 'a' }],
  ['no option "from"; it takes', (options) => db.clear(options), { from: 'a' }],
  ['no option "start"', (options) => db.sublevel('s').clear(options), { start: 'a' }],
  ['keys() has no option "until"', async (options) => db.keys(options), { until: 'a' }],
  ['entries() has no option "match"', async (options) => db.entries(options), { match: 'a' }],
  ['watch() has no option "limit"', async (options) => db.watch(options), { limit: 1 }],
  ['no option "serializable"', (options) => db.transaction(() => {}, options), { serializable: true }],
  ['getEntry() has no option "ttl"', (options) => db.sublevel('s').getEntry('k', options), { ttl: 1 }],
  ['add() must be an object', (options) => db.sublevel('s').add('k', 1, options), 'a'],
  ['signal must be', (options) => db.get('k', options), { signal: true }],
  ['whole bytes', (options) => db.clear(options), { prefix: 'a', keyEncoding: 'hex' }],
  ['whole bytes', (options) => db.mirror(options), { prefix: 'YWJjZ', keyEncoding: 'base64' }],
  ['did you mean "prefix"', (options) => db.compactRange(options), { prefx: 'a' }],
  ['all() has no option "limit"', (options) => db.keys().all(options), { limit: 1 }],
  ['nextv() has no option', (options) => db.sublevel('s').values().nextv(1, options), { prefix: 'a' }],
  ['seek() has no option', async (options) => db.iterator().seek('a', options), { reverse: true }],
  ['entries() must be an object', async (options) => db.entries(options), 'a'],
  ['keyspaces() has no option', (options) => db.keyspaces(options), { prefix: 'a' }],
  ['must be an object', (options) => db.clear(options), 'a'],
  ['limit must be', (options) => db.clear(options), { limit: '1' }],
  ['"isolation"', (options) => db.transaction(() => {}, options), { isolaton: 'serializable' }],
])('a refused option says: %s', async (text, call, options) => {
  await db.open()
  await expect(call(options as never)).rejects.toEqual(coded('BAD_REQUEST', text))
})

it.each(['noOverwrite', 'onlyIfNew', 'onlyIf', 'overwrite', 'etag'])('a put refuses the condition %s', async (name) => {
  await expect(db.put('k', 'v', { [name]: false })).rejects.toEqual(coded('BAD_REQUEST', 'as "ifVersion"'))
})

it.each(['ifVersion', 'while'])('every call refuses %s if it is present but undefined', async (name) => {
  await db.open()
  const unset: object = { [name]: undefined }
  const instance: object = Object.create(Object.defineProperty({}, name, { get: () => undefined }))
  const refused = coded('BAD_REQUEST', name)
  for (const level of [db, db.sublevel('s') as unknown as Cordillera]) {
    await level.open()
    for (const options of [unset, instance]) {
      const calls = [
        () => level.get('k', options),
        () => level.getEntry('k', options),
        () => level.put('k', 'v', options),
        () => level.del('k', options),
        () => level.batch(puts('k'), options),
        () => level.batch([{ type: 'put', key: 'k', value: 'v', ...unset }], { sync: true }),
        async () => level.batch().put('k', 'v', options),
        async () => level.batch().del('k', options),
        () => level.batch().put('k', 'v').write(options),
        () => level.update('k', () => 'v', options),
        () => level.add('k', 1, options),
        () => level.touch('k', 1_000, options),
        () => level.clear(options),
        () => level.transaction((tx) => tx.put('k', 'v'), options),
        () => level.transaction((tx) => tx.put('k', 'v', options)),
      ]
      for (const call of calls) await expect(call(), String(call)).rejects.toEqual(refused)
    }
  }
  expect(await db.keys().all()).toEqual([])
})

it.each(['database', 'sublevel'])('a hook of a %s cannot add an operation with an undefined version', async (kind) => {
  const level = kind === 'database' ? db : (db.sublevel('s') as unknown as Cordillera)
  const unset: object = { ifVersion: undefined }
  level.hooks.prewrite.add((_, batch) => batch.add({ type: 'put', key: 'index', value: '', ...unset }))
  await expect(level.put('k', 'v')).rejects.toEqual(coded('BAD_REQUEST', 'pass 0 if the key must be absent'))
})

it("the condition of a sublevel's write holds for its key, and not for what a hook adds", async () => {
  const sublevel = db.sublevel('s').sublevel('t')
  sublevel.hooks.prewrite.add((_, batch) => batch.add({ type: 'put', key: 'index', value: '' }))
  await sublevel.put('a', 'v', { ifVersion: 0 })
  await sublevel.put('b', 'v', { ifVersion: 0, ttl: 60_000 })
  await expect(sublevel.put('b', 'v', { ifVersion: 0 })).rejects.toMatchObject({ code: 'VERSION_MISMATCH' })
})

it.each(['ttl', 'expiresAt'])('a write never ignores a getter for %s', async (name) => {
  await db.open()
  const options: object = Object.create(Object.defineProperty({}, name, { get: () => Date.now() }))
  for (const level of [db, db.sublevel('s') as unknown as Cordillera]) {
    await level.open()
    const calls = [
      () => level.transaction((tx) => tx.put('k', 'v'), options),
      () => level.batch().put('k', 'v').write(options),
      () => level.touch('k', 1_000, options),
      ...(name === 'ttl' ? [] : [() => level.add('k', 1, options)]),
    ]
    for (const call of calls) await expect(call(), String(call)).rejects.toEqual(coded('BAD_REQUEST', name))
    expect(await level.get('k', options)).toBeUndefined()
  }
})

it('the only negative limit is -1, which means no limit', async () => {
  await db.batch(puts('a', 'b'))
  await expect(db.clear({ limit: -2 })).rejects.toEqual(coded('BAD_REQUEST', 'limit must be'))
  await expect(db.sublevel('s').clear({ limit: -30 })).rejects.toEqual(coded('BAD_REQUEST', 'limit must be'))
  expect(() => db.keys({ limit: -2 })).toThrow(coded('BAD_REQUEST', 'limit must be'))
  expect(await db.keys({ limit: -1 }).all()).toEqual(['a', 'b'])
})

it.each(['iterator', 'keys', 'values', 'entries'] as const)(
  '%s accepts unrelated names, but none that resembles an option or a bound',
  async (method) => {
    await db.batch(puts('!s!a'))
    for (const level of [db, db.sublevel('s')]) {
      const scan = (options: object) => (level as Cordillera)[method as 'keys'](options)
      expect(await scan({ bucketId: 'blocks' }).all()).toHaveLength(1)
      for (const name of [
        'start',
        'end',
        'from',
        'to',
        'startsWith',
        'take',
        'startAfter',
        'end_key',
        'afterKey',
        'startingAfter',
        'lessThanOrEqual',
        'prefx',
        'reversed',
        'ttl',
      ])
        expect(() => scan({ [name]: 'a' })).toThrow(coded('BAD_REQUEST', `"${name}"`))
    }
  },
)

it('a write hands unrelated names to hooks, even short ones', async () => {
  const own = { tag: 1, ts: 2, id: 3, user: 'ada', from: 'a', to: 'b' }
  const seen: object[] = []
  db.hooks.prewrite.add((operation) => seen.push(operation))
  await db.sublevel('s').put('k', 'v', { sync: true, ...own })
  expect(seen).toMatchObject([own])
})

it('a name that one call has let pass is still refused by a call whose option it resembles', async () => {
  await db.put('k', 'v', { from: 'a' } as never)
  for (let i = 0; i < 2; i++) expect(() => db.iterator({ from: 'a' } as never)).toThrow(coded('BAD_REQUEST'))
})

it('clear takes unrelated names only for a listener, and never a misspelling', async () => {
  const own: object = { prefix: '', reason: 'test' }
  const misspelt: object = { prefxi: 'a' }
  const seen: object[] = []
  await expect(db.clear(own)).rejects.toEqual(coded('BAD_REQUEST', '"reason"'))
  await db
    .sublevel('s')
    .on('clear', (options) => seen.push(options))
    .clear(own)
  db.on('clear', (options) => seen.push(options))
  await db.sublevel('s').clear(own)
  await expect(db.clear(misspelt)).rejects.toEqual(coded('BAD_REQUEST', '"prefix"'))
  expect(seen).toMatchObject([own, own])
})

it('a listener does not let clear mistake an unknown bound for all keys', async () => {
  const bounds: object = { start: 'a', end: 'b' }
  await db.batch(puts('c'))
  db.on('clear', () => {})
  await expect(db.clear(bounds)).rejects.toEqual(coded('BAD_REQUEST', '"start"'))
  await expect(db.clear({ gte: 'a', ...bounds })).rejects.toEqual(coded('BAD_REQUEST', '"start"'))
  await expect(db.sublevel('s').clear(bounds)).rejects.toEqual(coded('BAD_REQUEST', '"start"'))
  expect(await db.has('c')).toBe(true)
})

it.each(['prefix', 'gt', 'gte', 'lt', 'lte', 'limit', 'sublevel', 'snapshot'])(
  'clear deletes nothing if %s is present without a value',
  async (name) => {
    const sublevel = db.sublevel('s')
    await db.batch(puts('!s!a', '!s!z', 'a', 'z'))
    const ways = [
      (options: object) => db.clear(options),
      (options: object) => sublevel.clear(options),
      (options: object) => db.transaction((tx) => tx.clear(options)),
      (options: object) => sublevel.transaction((tx) => tx.clear(options)),
    ]
    for (const clear of ways) {
      for (const value of [undefined, null])
        await expect(clear({ gte: 'a', [name]: value })).rejects.toEqual(coded('BAD_REQUEST', name))
    }
    expect(await db.keys().all()).toHaveLength(4)
  },
)

it.each(['prefix', 'sublevel'])('no call on many keys takes an unset %s for all keys', async (name) => {
  await db.open()
  for (const level of [db, db.sublevel('s') as unknown as Cordillera]) {
    for (const value of [undefined, null]) {
      const unset: object = { [name]: value }
      for (const options of [unset, Object.create(Object.defineProperty({}, name, { get: () => value }))]) {
        const calls = [
          ...(['iterator', 'keys', 'values', 'entries', 'count', 'watch', 'mirror'] as const).map(
            (method) => async () => level[method as 'keys'](options),
          ),
          () => level.transaction((tx) => tx.keys(options).all()),
          () => db.approximateSize({ prefix: 'a', sublevel: db.sublevel('s'), ...unset }),
        ]
        for (const call of calls) await expect(call()).rejects.toEqual(coded('BAD_REQUEST', `${name} is ${value}`))
      }
    }
  }
})

it.each(['watch', 'mirror'] as const)('%s does not take an unset key for all keys', async (method) => {
  const unset: object = { key: undefined }
  for (const level of [db, db.sublevel('s')])
    await expect(async () => level[method as 'watch'](unset)).rejects.toEqual(coded('BAD_REQUEST', 'key is undefined'))
})

it.each(['prefix', 'sublevel', 'lt'])('clear warns that it deletes more without its unset %s', async (name) => {
  for (const level of [db, db.sublevel('s')])
    await expect(level.clear({ [name]: undefined })).rejects.toEqual(coded('BAD_REQUEST', 'could delete too much'))
})

it.each([
  ...['transaction', 'transacting', 'tx', 'txn', 'trx'].map((name) => [name, 'as in tx.put(']),
  ['session', 'deleted when its session ends'],
  ['namespace', 'has no option "namespace"'],
  ['lifetime', 'has no option "lifetime"'],
])('no read or write ignores the option %s', async (name, text) => {
  await db.open()
  const options: object = { [name]: {} }
  for (const level of [db, db.sublevel('s') as unknown as Cordillera]) {
    await level.open()
    const calls = [
      () => level.get('k', options),
      () => level.getMany(['k'], options),
      () => level.has('k', options),
      () => level.getEntry('k', options),
      async () => level.keys(options),
      () => level.put('k', 'v', options),
      () => level.del('k', options),
      () => level.batch(puts('k'), options),
      () => level.batch([{ type: 'put', key: 'k', value: 'v', ...options }]),
      async () => level.batch().put('k', 'v', options),
      () => level.batch().put('k', 'v').write(options),
      () => level.update('k', () => 'v', options),
      () => level.add('k', 1, options),
      () => level.clear(options),
    ]
    for (const call of calls) await expect(call(), String(call)).rejects.toEqual(coded('BAD_REQUEST', text))
  }
  expect(await db.keys().all()).toEqual([])
})

it('other options may be undefined in clear', async () => {
  await db.batch(puts('a', 'b'))
  await db.clear({ prefix: 'a', reverse: undefined, signal: undefined })
  expect(await db.keys().all()).toEqual(['b'])
})

it('a sublevel needs a name, or it would clear its parent', () => {
  expect(() => db.sublevel('s').sublevel([])).toThrow(coded('BAD_REQUEST', 'empty array'))
})

it('calls accept the hints of classic-level', async () => {
  await db.batch(puts('a'), { sync: true })
  expect(await db.get('a', { fillCache: false })).toBe('a')
  expect(await db.keys({ fillCache: false, highWaterMarkBytes: 1 }).all()).toEqual(['a'])
})

it.each(['transaction', 'tx', 'session', 'lifetime'])('%s: null means none', async (name) => {
  const none: object = { [name]: null }
  await db.put('a', 'a', none)
  await db.sublevel('s').batch([{ type: 'del', key: 'a', ...none }], none)
  expect([await db.get('a', none), await db.keys(none).all(), await db.count(none)]).toEqual(['a', ['a'], 1])
})

it('null is no condition, and selects no keys', async () => {
  await expect(db.put('a', 'a', { etag: null } as object)).rejects.toEqual(coded('BAD_REQUEST', 'ifVersion'))
  await expect(db.clear({ namespace: null } as object)).rejects.toEqual(coded('BAD_REQUEST', 'namespace'))
  expect(await db.get('a', { namespace: null } as object)).toBeUndefined()
})
