import { Deferred } from '@cordillera/base'
import { describe, expect, it, onTestFinished } from 'vitest'
import { type Cordillera, type OpenOptions, open, restore } from '../index.js'
import { scratchPath } from '../testing/scratch-path.js'

function opened(options?: OpenOptions<string, string>, location = ':memory:'): Cordillera {
  const db = open(location, options)
  onTestFinished(() => db.close())
  return db
}

const json = { valueEncoding: 'json' }
const ttl = 600_000
const add = (key: string, by = 1) => ({ type: 'add', key, by }) as const
const put = (key: string, value: string) => ({ type: 'put', key, value }) as const
const contentOf = async (db: Cordillera) => Object.fromEntries(await db.iterator().all())
const coded = (code: string, text = '') => ({ code, message: expect.stringContaining(text) })
const notACounter = (key: string) => ({ ...coded('NOT_AN_INTEGER', `"${key}"`), details: { key } })

type Form = (level: Cordillera, key: string, by: number, options?: object) => Promise<unknown>

/** Each one puts the key `event` together with the add. */
const FORMS = Object.entries<Form>({
  'a batch': (level, key, by, options) => level.batch([put('event', '1'), { type: 'add', key, by, ...options }]),
  'a chained batch': async (level, key, by, options) => {
    await level.open({ passive: true })
    return level.batch().put('event', '1').add(key, by, options).write()
  },
  'a transaction': (level, key, by, options) =>
    level.transaction(async (tx) => {
      await tx.put('event', '1')
      expect(await tx.add(key, by, options)).toBeUndefined()
    }),
  'a batch in a transaction': (level, key, by, options) =>
    level.transaction((tx) => tx.batch([put('event', '1'), { type: 'add', key, by, ...options }])),
})

describe.each(FORMS)('an add in %s', (_, write) => {
  it.each([[[]], [['f']], [['f', 'o']]])('counts once among concurrent ones, with ranges from %j', async (splits) => {
    const db = opened()
    await db.presplit(splits)
    await Promise.all(Array.from({ length: 40 }, (_, i) => write(db, i % 2 ? 'n' : 'p', i)))
    expect(await contentOf(db)).toEqual({ event: '1', n: '400', p: '380' })
  })

  it('reaches nested sublevels and their siblings, while the database opens', async () => {
    const db = opened()
    const [outer, other] = [db.sublevel('o'), db.sublevel<number, number>('t', { keyEncoding: 'json', ...json })]
    const inner = outer.sublevel('i') as unknown as Cordillera
    await Promise.all([
      write(inner, 'n', 1),
      write(db, 'n', 2, { sublevel: inner }),
      write(inner, 7 as never, 4, { sublevel: other }),
      write(inner, '6e', 8, { keyEncoding: 'hex' }),
    ])
    expect(await contentOf(db)).toEqual({ '!o!!i!event': '1', '!o!!i!n': '11', '!t!7': '4', event: '1' })
  })

  it('gives only a new counter its ttl', async () => {
    const db = opened()
    await db.put('old', '1')
    await write(db, 'old', 1, { ttl })
    await write(db, 'new', 1, { ttl })
    const { expiresAt } = (await db.getEntry('new'))!
    await write(db, 'new', 1, { ttl: 2 * ttl })
    await write(db, 'new', 1)
    expect(expiresAt).toBeGreaterThan(Date.now() + ttl / 2)
    expect(await db.getEntry('new')).toMatchObject({ value: '3', expiresAt })
    expect(await db.getEntry('old')).toEqual({ value: '2', version: expect.any(Number) })
  })

  it.each([[[]], [['!s!f']]])('writes nothing if it fails, with ranges from %j', async (splits) => {
    const db = opened()
    await db.presplit(splits)
    const sublevel = db.sublevel('s') as unknown as Cordillera
    await sublevel.batch([put('text', 'x'), put('full', `${2 ** 52 - 1}`)])
    const before = await contentOf(db)
    await expect(write(sublevel, 'text', 1)).rejects.toMatchObject(notACounter('!s!text'))
    await expect(write(db, '!s!full', 1)).rejects.toMatchObject(notACounter('!s!full'))
    for (const by of [0.5, '1', null, 2 ** 52, Number.NaN])
      await expect(write(db, 'n', by as never)).rejects.toMatchObject(coded('BAD_REQUEST', '"by"'))
    for (const name of ['expiresAt', 'value', 'tll', 'onVersion'])
      await expect(write(db, 'n', 1, { [name]: 1 })).rejects.toMatchObject(coded('BAD_REQUEST', name))
    await expect(write(db, 'n', 1, { ttl: 0 })).rejects.toMatchObject(coded('BAD_REQUEST', 'ttl'))
    await expect(write(db, null as never, 1)).rejects.toMatchObject(coded('LEVEL_INVALID_KEY'))
    await expect(write(db, 'k'.repeat(5_000), 1)).rejects.toMatchObject(coded('KEY_TOO_LARGE'))
    expect(await contentOf(db)).toEqual(before)
  })

  it('is refused under msgpack, but not in a sublevel with json', async () => {
    const db = opened({ valueEncoding: 'msgpack' })
    const [counts, packed] = [db.sublevel('c', json), db.sublevel('p', { valueEncoding: 'msgpack' })]
    const refusal = coded('BAD_REQUEST', 'msgpack')
    await expect(write(db, 'n', 1)).rejects.toMatchObject(refusal)
    await expect(write(counts as never, 'n', 1, { sublevel: packed })).rejects.toMatchObject(refusal)
    await write(counts as never, 'n', 1)
    await write(db, 'n', 2, { sublevel: counts })
    expect(await counts.get('n')).toBe(3)
  })

  it('is an add for hooks and listeners, and a put of the sum for watches and mirrors', async () => {
    const [db, copy] = [opened({ valueEncoding: 'msgpack' }), opened({ valueEncoding: 'msgpack' })]
    const counts = db.sublevel('c', json)
    await counts.add('n', 40)
    const [watch, mirror] = [counts.watch({ key: 'n' }), await counts.mirror()]
    const seen: unknown[] = []
    const note = ({ type, key, by, ...rest }: Record<string, unknown>) =>
      type === 'put' || seen.push([type, key, by, 'value' in rest, Object.getOwnPropertySymbols(rest).length])
    const copied: Promise<void>[] = []
    for (const level of [counts, db]) level.hooks.prewrite.add(note)
    counts.on('write', (operations) => operations.forEach(note))
    db.on('write', (operations) => copied.push(copy.batch(operations)))
    await write(counts as never, 'n', 2)
    expect(seen).toEqual(['n', '!c!n', 'n'].map((key) => ['add', key, 2, false, 0]))
    expect((await watch.next()).value?.events).toEqual([{ type: 'put', key: 'n', value: 42 }])
    await Promise.all([mirror.sync(), ...copied])
    expect([mirror.get('n'), await copy.sublevel('c', json).get('n')]).toEqual([42, 2])
  })

  it('is refused by a read-only database, and survives a backup', async () => {
    const [location, backups, restored] = [scratchPath(), scratchPath(), scratchPath()]
    const db = opened({}, location)
    await write(db, 'n', 2)
    await write(db, 'n', 3)
    await db.backup(backups)
    await db.close()
    const reader = opened({ readOnly: true }, location)
    await expect(write(reader, 'n', 1)).rejects.toMatchObject(coded('LEVEL_READONLY'))
    await restore(backups, restored)
    for (const one of [reader, opened({}, restored)]) expect(await contentOf(one)).toEqual({ event: '1', n: '5' })
  })
})

describe('a batch', () => {
  it('applies the operations on one key in order', async () => {
    const db = opened()
    await db.batch([put('a', 'x'), put('b', 'x'), put('c', '1'), put('d', '1')])
    const del = (key: string) => ({ type: 'del', key }) as const
    await db.batch([put('a', '5'), add('a'), del('b'), add('b', -2), add('c'), add('c', 3), add('d'), del('d')])
    expect(await contentOf(db)).toEqual({ a: '6', b: '-2', c: '5' })
  })

  it('honours or refuses the options of an add, also those of the whole batch', async () => {
    const db = opened()
    const sublevel = db.sublevel('s')
    await db.batch([{ ...add('n'), ifVersion: 0 }], { sublevel, ttl } as object)
    expect(await sublevel.getEntry('n')).toMatchObject({ value: '1', expiresAt: expect.any(Number) })
    const mismatch = { code: 'VERSION_MISMATCH', details: { key: '!s!n' } }
    await expect(sublevel.batch().add('n', 1, { ifVersion: 0 }).write()).rejects.toMatchObject(mismatch)
    const refused = [
      () => db.batch([{ type: 'add', key: 'n' } as never], { by: 1 } as object),
      () => db.batch([{ ...add('n'), ifVersion: undefined as never }]),
      () => sublevel.batch([add('n')], { expiresAt: Date.now() + ttl } as object),
      () => db.batch([add('n')], { valueEncoding: 'msgpack' }),
      () => db.batch([add('n')], { sublevel: db.sublevel('p', { valueEncoding: 'msgpack' }) }),
    ]
    for (const call of refused) await expect(call()).rejects.toMatchObject(coded('BAD_REQUEST'))
    expect(await contentOf(db)).toEqual({ '!s!n': '1' })
  })

  it('leaves the option "by" of other writes to the application', async () => {
    const db = opened()
    const options: object = { by: 'ada' }
    await db.put('a', '1', options)
    await db.sublevel('s').batch([put('b', '1'), add('n', 2)], options)
    expect(await contentOf(db)).toEqual({ '!s!b': '1', '!s!n': '2', a: '1' })
  })

  it.each([[[]], [['f', 'o']]])('takes effect once for an idempotencyKey, with ranges from %j', async (splits) => {
    const db = opened()
    await db.presplit(splits)
    const versions = new Set<number>()
    const options = { idempotencyKey: 'once', onVersion: (version: number) => versions.add(version) }
    const send = (event: string, by: number) => db.batch([put(event, '1'), add('n', by), add('p')], options)
    await Promise.all([send('a', 2), send('a', 2)])
    await send('a', 2)
    await expect(send('a', 3)).rejects.toMatchObject(coded('IDEMPOTENCY_KEY_REUSED'))
    await expect(send('b', 2)).rejects.toMatchObject(coded('IDEMPOTENCY_KEY_REUSED'))
    expect([versions.size, await contentOf(db)]).toEqual([1, { a: '1', n: '2', p: '1' }])
  })

  it.each([[[]], [['f', 'o']]])('takes effect once if a repeat is reordered, with ranges from %j', async (splits) => {
    const db = opened()
    await db.presplit(splits)
    const once = { idempotencyKey: 'once' }
    const [debit, credit, entry] = [add('n', -5), add('p', 5), put('a', '1')]
    await db.batch([credit, entry, debit], once)
    await db.batch([debit, credit, entry], once)
    await db.batch([entry, credit, debit], once)
    await expect(db.batch([add('p', 6), entry, debit], once)).rejects.toMatchObject(coded('IDEMPOTENCY_KEY_REUSED'))
    expect(await contentOf(db)).toEqual({ a: '1', n: '-5', p: '5' })
  })

  it('keeps the order of the operations on one key, with an idempotencyKey', async () => {
    const db = opened()
    const once = { idempotencyKey: 'once' }
    await db.batch([add('p'), put('n', '10'), put('p', '20'), add('n')], once)
    const other = db.batch([put('p', '20'), put('n', '10'), add('p'), add('n')], once)
    await expect(other).rejects.toMatchObject(coded('IDEMPOTENCY_KEY_REUSED'))
    expect(await contentOf(db)).toEqual({ n: '11', p: '20' })
  })

  it('waits for earlier reads and updates of its counter, unless it is aborted', async () => {
    const db = opened()
    await db.put('n', '1')
    const controller = new AbortController()
    const calls = [db.get('n'), db.update('n', (n) => `${n}0`), db.batch([add('n', 2)])]
    const aborted = db.batch([add('n', 100)], { signal: controller.signal })
    controller.abort()
    await expect(aborted).rejects.toMatchObject(coded('LEVEL_ABORTED'))
    expect([...(await Promise.all(calls)), await db.get('n')]).toEqual(['1', '10', undefined, '12'])
  })

  it('is finished by close()', async () => {
    const db = opened({}, scratchPath())
    await db.presplit(['f'])
    const writes = Array.from({ length: 20 }, (_, i) => db.batch([put(`e${i}`, '1'), add('n')]))
    await Promise.all([db.close(), ...writes])
    await db.open()
    expect(await db.get('n')).toBe('20')
  })
})

describe('a prewrite hook', () => {
  it('adds an add to every kind of write, which does not inherit the options of the call', async () => {
    const db = opened()
    const [users, counts] = [db.sublevel('u'), db.sublevel('c', json)]
    users.hooks.prewrite.add(({ type }, batch) => batch.add({ type: 'add', key: type, by: 1, sublevel: counts }))
    await users.put('a', '1', { ifVersion: 0, expiresAt: Date.now() + ttl })
    await users.batch().put('b', '1', { ttl }).add('b').del('a').write()
    await users.transaction((tx) => Promise.all([tx.put('c', '1'), tx.add('c')]))
    await Promise.all([1, 2, 3].map(() => users.update('c', (n) => `${n}0`)))
    const entries = await counts.entries().all()
    expect(entries.map(({ key, value, expiresAt }) => [key, value, expiresAt])).toEqual([
      ['add', 2, undefined],
      ['del', 1, undefined],
      ['put', 6, undefined],
    ])
  })

  it('fails only the update for which it adds to a value that is not a counter', async () => {
    const db = opened()
    await db.put('bad', 'x')
    db.hooks.prewrite.add(({ value }, batch) => batch.add({ type: 'add', key: value, by: 1, ttl }))
    const results = await Promise.allSettled(['a', 'bad', 'c'].map((name) => db.update('k', () => name)))
    expect(results).toMatchObject([{ value: 'a' }, { reason: notACounter('bad') }, { value: 'c' }])
    expect(await contentOf(db)).toEqual({ a: '1', bad: 'x', c: '1', k: 'c' })
    expect((await db.getEntry('a'))?.expiresAt).toBeDefined()
  })

  it('may change the key and the amount, and copy an add into other operations', async () => {
    const db = opened()
    await db.put('gone', '1')
    db.hooks.prewrite.add((operation, batch) => {
      Object.assign(operation, { key: operation.key.toUpperCase(), by: operation.by * 2 })
      batch.add({ ...operation, key: 'all' }).add({ ...operation, type: 'del', key: 'gone' })
      batch.add({ ...operation, type: 'put', key: 'last', value: 'x' })
    })
    await db.batch([add('n', 2)], { idempotencyKey: 'once' })
    expect(await contentOf(db)).toEqual({ N: '4', all: '4', last: 'x' })
  })

  it.each<[string, Parameters<Cordillera['hooks']['prewrite']['add']>[0]]>([
    ['changes the type', (operation) => Object.assign(operation, { type: 'del' })],
    ['sets a value', (operation) => Object.assign(operation, { value: '1' })],
    ['spoils the amount', (operation) => Object.assign(operation, { by: 0.5 })],
    ['passes the type on with a value', ({ type }, batch) => batch.add({ type, key: 'index', value: '' })],
  ])('fails the batch if it %s', async (_, hook) => {
    const db = opened()
    db.hooks.prewrite.add(hook)
    const error = await db.batch([add('n')]).catch((thrown) => thrown)
    expect(error.cause ?? error).toMatchObject(coded('BAD_REQUEST'))
    expect(await contentOf(db)).toEqual({})
  })
})

describe.each(['serializable', 'snapshot'] as const)('a transaction with the isolation %s', (isolation) => {
  it.each([
    ['never', 1, async (tx: Cordillera) => tx.add('n', 2)],
    ['after the add', 2, (tx: Cordillera) => tx.add('n', 2).then(() => tx.get('n'))],
    ['before the add', 2, (tx: Cordillera) => tx.get('n').then(() => tx.add('n', 2))],
    ['with an iterator', 2, (tx: Cordillera) => tx.add('n', 2).then(() => tx.values().all())],
  ])('that reads its counter %s runs %i times beside another add', async (_, expected, run) => {
    const db = opened()
    let attempts = 0
    const withRival = async (tx: Cordillera) => {
      await run(tx)
      if (++attempts === 1) await db.add('n', 40)
    }
    await db.transaction(withRival, { isolation })
    expect([attempts, await db.get('n')]).toEqual([expected, '42'])
  })

  it('sees its earlier adds, and no later ones, also if it does not await them', async () => {
    const db = opened()
    await db.put('n', '40')
    const run = (tx: Cordillera) =>
      Promise.all([
        tx.add('n'),
        tx.get('n'),
        tx.add('n'),
        tx.values().all(),
        tx.add('n'),
        tx.update('n', (n) => `${n}0`),
      ])
    const results = await db.transaction(run, { isolation })
    expect([...results.filter(Boolean), await db.get('n')]).toEqual(['41', ['42'], '430', '430'])
  })

  it('names the key wherever it finds a value that is not a counter', async () => {
    const db = opened()
    await db.put('n', 'x')
    const calls = [
      (tx: Cordillera) => tx.get('n'),
      (tx: Cordillera) => tx.getEntry('n'),
      (tx: Cordillera) => tx.values().all(),
      (tx: Cordillera) => tx.put('n', 'y').then(() => tx.add('n')),
      (tx: Cordillera) => tx.batch([put('n', 'y'), add('n')]),
    ]
    for (const call of calls) {
      let caught: unknown
      const run = async (tx: Cordillera) => {
        await tx.add('n')
        caught = await call(tx).catch((error) => error)
      }
      await expect(db.transaction(run, { isolation })).rejects.toMatchObject(notACounter('n'))
      expect(caught).toMatchObject(notACounter('n'))
    }
  })

  it('does not blame its conflicts on an add that its function makes through db', async () => {
    const db = opened()
    const contested = Array.from({ length: 2 }, () => new Deferred<void>())
    const rivals = contested.map(({ promise }, i) => promise.then(() => db.put(`k${i}`, 'rival')))
    let attempts = 0
    const run = async (tx: Cordillera) => {
      const i = attempts++
      await Promise.all([tx.add('n'), tx.put(`k${i}`, 'own'), i === 1 && db.add('n', 10)])
      contested[i]?.resolve()
      await rivals[i]
    }
    await db.transaction(run, { isolation })
    expect([attempts, await db.get('n')]).toEqual([3, '11'])
  })
})

it.each([[[]], [['f']]])('runs again if an outdated read led to a failed add, with ranges from %j', async (splits) => {
  const db = opened()
  await db.presplit(splits)
  await db.batch([put('type', 'counter'), put('a', '1')])
  let runs = 0
  await db.transaction(async (tx) => {
    const type = await tx.get('type')
    if (runs++ === 0) await db.batch([put('type', 'text'), put('a', 'one')])
    if (type === 'counter') await tx.add('a')
  })
  expect(runs).toBe(2)
  const readAndAdd = db.transaction((tx) => tx.get('type').then(() => tx.add('a')))
  await expect(readAndAdd).rejects.toMatchObject(notACounter('a'))
})
