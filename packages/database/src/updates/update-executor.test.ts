import { AsyncLocalStorage } from 'node:async_hooks'
import { Cancellation, CordilleraError, Deferred } from '@cordillera/base'
import { TIMESTAMPS_PER_MS } from '@cordillera/ranges'
import { describe, expect, test, vi } from 'vitest'
import type { Cordillera } from '../database.js'
import type { Call } from '../store/database-store.js'
import { coded, type FakeStore, fakeDatabase } from '../testing/fake-store.js'

const append =
  (text: string) =>
  (old = '') =>
    old + text
const outcomes = (calls: Promise<unknown>[]) =>
  Promise.all(calls.map((call) => call.catch((error) => error.code ?? error.message)))

async function opened(): Promise<{ db: Cordillera; store: FakeStore }> {
  const made = fakeDatabase()
  await made.db.open()
  return made
}

/** Keeps the next write in the store until `release`. An abort withdraws it, as in the router. */
function holdWrite(store: FakeStore, wasSent: boolean): { held: Promise<void>; release(): void } {
  const [held, released] = [new Deferred(), new Deferred()]
  const write = store.write.bind(store)
  vi.spyOn(store, 'write').mockImplementationOnce(async (operations, options, call?: Call) => {
    const cancellation = call?.cancellation ?? new Cancellation()
    const answer = cancellation.beginWrite(
      () => queueMicrotask(() => answer(wasSent)),
      () => wasSent,
    )
    held.resolve()
    await released.promise
    return write(operations, options, call).finally(() => answer(true))
  })
  return { held: held.promise, release: released.resolve }
}

describe('one call', () => {
  test('stores the result and resolves with it, also while the database opens', async () => {
    const { db } = fakeDatabase()
    const seen: unknown[] = []
    expect(await db.update('k', (old) => `${seen.push(old)}`)).toBe('1')
    expect(await db.update('k', (old) => `${seen.push(old)}`)).toBe('2')
    expect([seen, await db.get('k')]).toEqual([[undefined, '1'], '2'])
  })

  test('writes nothing and reports no version if the function returns undefined', async () => {
    const { db, store } = await opened()
    const onVersion = vi.fn()
    await db.put('k', 'a')
    expect(await db.update('k', () => undefined, { onVersion })).toBeUndefined()
    expect([store.writes.length, onVersion.mock.calls]).toEqual([1, []])
  })

  test('keeps the expiry unless it sets one', async () => {
    const { db, store } = await opened()
    await db.put('k', 'a', { expiresAt: 5_000 })
    await db.update('k', append('b'))
    expect(store.writes.at(-1)).toMatchObject([{ expiresAt: 5_000 * TIMESTAMPS_PER_MS }])
    await Promise.all([db.update('k', append('c'), { ttl: 70 }), db.update('k', append('d'))])
    expect(store.writes.at(-1)).toMatchObject([{ ttlMs: 70, expiresAt: undefined }])
  })

  test('in a transaction keeps a ttl, which still counts from the commit', async () => {
    const { db, store } = await opened()
    const commit = vi.spyOn(store.transactions, 'commit')
    await db.transaction((tx) => Promise.all([tx.put('k', 'a', { ttl: 70 }), tx.update('k', append('b'))]))
    expect(commit.mock.calls[0]![0].mutations).toMatchObject([{ guard: { ttlMs: 70 } }])
  })

  test.each(['a listener', 'a transaction'])('keeps its key if the caller reuses the object, with %s', async (way) => {
    const { db } = await opened()
    const cells = db.sublevel<number[], string>('cells', { keyEncoding: 'json' })
    const updateBoth = (level: typeof cells) => {
      const key = [0]
      const first = level.update(key, append('a'))
      key[0] = 1
      return Promise.all([first, level.update(key, append('b'))])
    }
    await cells.open()
    if (way === 'a listener') cells.on('write', () => {})
    await (way === 'a listener' ? updateBoth(cells) : cells.transaction(updateBoth))
    expect(await cells.getMany([[0], [1]])).toEqual(['a', 'b'])
  })

  test.each([
    { ifVersion: 1 },
    { idempotencyKey: 'a' },
    { snapshot: {} },
    { maxStalenessMs: 1 },
    { ttl: 0 },
    { onVersion: 1 },
    { while: 'x' },
  ])('refuses %o', async (options) => {
    const { db } = await opened()
    await expect(db.update('k', append('a'), options as object)).rejects.toEqual(coded('BAD_REQUEST'))
  })
})

describe('calls that wait for one key', () => {
  test('share one read and one write', async () => {
    const { db, store } = await opened()
    const get = vi.spyOn(store, 'get')
    const results = await Promise.all([...'abc'].map((text) => db.update('k', append(text))))
    expect(results).toEqual(['a', 'ab', 'abc'])
    expect([get.mock.calls.length, store.writes.length]).toEqual([1, 1])
  })

  test('report only a version that holds their own result', async () => {
    const { db, store } = await opened()
    const versions: number[] = []
    const onVersion = (version: number) => versions.push(version)
    await Promise.all([...'abcde'].map((text, i) => db.update('k', append(text), i % 2 ? { onVersion } : {})))
    const written = store.writes.map(([write]) => Buffer.from(write!.value!).toString())
    expect(written).toEqual(['ab', 'abcd', 'abcde'])
    expect(versions.map((version) => written[version - 1])).toEqual(['ab', 'abcd'])
  })

  test("run their functions, hooks and listeners in their own caller's context", async () => {
    const { db } = await opened()
    const user = new AsyncLocalStorage<string>()
    const seen: string[] = []
    db.hooks.prewrite.add(() => seen.push(`hook of ${user.getStore()}`))
    db.on('write', () => seen.push(`event of ${user.getStore()}`))
    const sign = (old = '') => old + user.getStore()
    expect(await Promise.all([...'ab'].map((name) => user.run(name, () => db.update('k', sign))))).toEqual(['a', 'ab'])
    expect(seen).toEqual(['hook of a', 'hook of b', 'event of a', 'event of b'])
    user.disable()
  })

  test('take several rounds if the value is large', async () => {
    const { db, store } = await opened()
    const large = 'x'.repeat(1 << 20)
    await db.put('k', large)
    await Promise.all([...'0123456789'].map((digit) => db.update('k', append(digit))))
    const tails = store.writes.map(([write]) => Buffer.from(write!.value!.subarray(large.length)).toString())
    expect(tails).toEqual(['', '0123', '01234567', '0123456789'])
  })

  test('fail alone, and leak no mutation', async () => {
    const { db } = await opened()
    const lists = db.sublevel<string, unknown[]>('lists', { valueEncoding: 'json' })
    const push =
      (item: unknown) =>
      (list: unknown[] = []) => {
        list.push(item)
        if (item === 'throws') throw new Error('thrown')
        return item === 'declines' ? undefined : list
      }
    expect(
      await outcomes([
        lists.update('k', push(1)),
        lists.update('k', push('throws')),
        lists.update('k', push('declines')),
        lists.update('k', push(2n)),
        lists.update('k', push('x'.repeat(13 << 20))),
        lists.update('k', (() => Promise.reject(new Error('late'))) as never),
        lists.update('k', () => null as never),
        lists.update<string, string>('k', (text) => text!.replace('1', '7'), { valueEncoding: 'utf8' }),
        lists.update('k', push(3)),
      ]),
    ).toEqual([
      [1],
      'thrown',
      undefined,
      expect.stringContaining('BigInt'),
      'VALUE_TOO_LARGE',
      'BAD_REQUEST',
      'LEVEL_INVALID_VALUE',
      '[7]',
      [7, 3],
    ])
  })

  test('start over if the entry changes or vanishes between the read and the write', async () => {
    const { db, store } = await opened()
    await db.put('k', 'old', { expiresAt: 5_000 })
    const { held, release } = holdWrite(store, true)
    const updated = db.update('k', append('a'))
    await held
    store.writes.push([{ key: store.writes[0]![0]!.key, value: undefined }])
    release()
    expect([await updated, await db.getEntry('k')]).toEqual(['a', { value: 'a', version: 3 }])
  })

  test('go on as a transaction if they keep losing', async () => {
    const { db, store } = await opened()
    const put = vi
      .spyOn(store, 'put')
      .mockImplementation((_key, _value, done) => done(new CordilleraError('VERSION_MISMATCH')))
    expect(await Promise.all([db.update('k', append('a')), db.update('k', append('b'))])).toEqual(['a', 'ab'])
    expect(put).toHaveBeenCalledTimes(3)
    vi.spyOn(store.transactions, 'commit').mockRejectedValue(new CordilleraError('TRANSACTION_CONFLICT'))
    await expect(db.update('k', append('c'))).rejects.toEqual(coded('TRANSACTION_CONFLICT'))
  })

  test('are not repeated after an unknown outcome, except those that wrote nothing', async () => {
    const { db, store } = await opened()
    const write = store.write.bind(store)
    vi.spyOn(store, 'write').mockImplementationOnce(async (...args) => {
      await write(...args)
      throw new CordilleraError('OUTCOME_UNKNOWN')
    })
    const calls = [db.update('k', append('a')), db.update('k', () => undefined), db.update('k', append('b'))]
    expect(await outcomes(calls)).toEqual(['OUTCOME_UNKNOWN', undefined, 'OUTCOME_UNKNOWN'])
    expect(await db.get('k')).toBe('ab')
  })

  test('each keep their own deadline in an outage', async () => {
    const { db, store } = await opened()
    const reads: { sinceMs: number | undefined; fail(): void }[] = []
    vi.spyOn(store, 'get').mockImplementation((_key, _at, done, call) => {
      reads.push({ sinceMs: call?.sinceMs, fail: () => done(new CordilleraError('UNAVAILABLE'), undefined) })
    })
    const startMs = store.clock.now()
    const calls = [0, 1, 2].map(() => {
      const call = db.update('k', append('a')).catch((error) => error.code)
      store.clock.advance(5_000)
      return call
    })
    for (const [i, call] of calls.entries()) {
      await vi.waitUntil(() => reads[i], { interval: 1 })
      reads[i]!.fail()
      expect([await call, reads[i]!.sinceMs]).toEqual(['UNAVAILABLE', startMs + i * 5_000])
    }
  })

  test('do not write with the little time that the oldest has left after an outage', async () => {
    const { db, store } = await opened()
    const put = vi.spyOn(store, 'put')
    const oldest = db.update('k', append('a'))
    store.clock.advance(29_900)
    expect(await Promise.all([oldest, db.update('k', append('b'))])).toEqual(['a', 'ab'])
    expect(put.mock.calls.map(([, , , , call]) => call?.sinceMs)).toEqual([store.clock.now()])
  })
})

describe('an abort', () => {
  test('withdraws a write that has not been sent, and the others write without it', async () => {
    const { db, store } = await opened()
    const { held, release } = holdWrite(store, false)
    const controller = new AbortController()
    const calls = outcomes([
      db.update('k', append('a')),
      db.update('k', append('b'), controller),
      db.update('k', append('c')),
    ])
    await held
    controller.abort()
    expect(await calls).toEqual(['a', 'LEVEL_ABORTED', 'ac'])
    release()
    expect(await db.get('k')).toBe('ac')
  })

  test('leaves a write that has been sent to the others', async () => {
    const { db, store } = await opened()
    const { held, release } = holdWrite(store, true)
    const controller = new AbortController()
    const [aborted, other] = [db.update('k', append('a'), controller), db.update('k', append('b'))]
    await held
    controller.abort()
    await expect(aborted).rejects.toEqual(coded('OUTCOME_UNKNOWN'))
    release()
    expect(await other).toBe('ab')
  })

  test('during the read holds up neither later writes nor close()', async () => {
    const { db, store } = await opened()
    store.readsWaitFor = new Promise(() => {})
    const get = vi.spyOn(store, 'get')
    const controller = new AbortController()
    const calls = outcomes([db.update('k', append('a'), controller), db.put('k', 'b')])
    await vi.waitUntil(() => get.mock.calls.length > 0, { interval: 1 })
    controller.abort()
    expect(await calls).toEqual(['LEVEL_ABORTED', undefined])
    expect(get.mock.calls[0]![3]?.cancellation?.isAborted).toBe(true)
  })
})

describe('the order of calls', () => {
  const mixed = (db: Cordillera) => [
    db.update('k', append('a')),
    db.put('k', 'P'),
    db.update('k', append('b')),
    db.update('k', append('c')),
    db.del('k'),
    db.update('k', append('d')),
    db.clear(),
    db.update('k', append('e')),
  ]
  const results = ['a', undefined, 'Pb', 'Pbc', undefined, 'd', undefined, 'e']

  test('holds between updates and other writes', async () => {
    const { db } = await opened()
    expect([await Promise.all(mixed(db)), await db.get('k')]).toEqual([results, 'e'])
  })

  test('holds in a transaction, whose reads see the updates before them', async () => {
    const { db } = await opened()
    const seen = await db.transaction((tx) => Promise.all([...mixed(tx), tx.get('k')]))
    expect([seen, await db.get('k')]).toEqual([[...results, 'e'], 'e'])
  })

  test('keeps an earlier read from seeing an update, or the entry that its hook adds', async () => {
    const { db, store } = await opened()
    db.hooks.prewrite.add((operation, batch) => batch.add({ type: 'put', key: `by:${operation.key}`, value: 'x' }))
    const slow = new Deferred()
    store.readsWaitFor = slow.promise
    const reads = [db.get('k'), db.get('by:j')]
    store.readsWaitFor = Promise.resolve()
    const updates = [db.update('k', append('a')), db.update('j', append('a'))]
    await db.update('other', append('a'))
    await db.update('other', append('a'))
    slow.resolve()
    expect(await Promise.all([...reads, ...updates])).toEqual([undefined, undefined, 'a', 'a'])
  })

  test('keeps an earlier clear from deleting the entry that a hook adds', async () => {
    const { db, store } = await opened()
    await db.put('index', 'old')
    db.hooks.prewrite.add(({ value }, batch) => batch.add({ type: 'put', key: 'index', value }))
    const slow = new Deferred()
    const scan = store.scan.bind(store)
    vi.spyOn(store, 'scan').mockImplementation((...args) => slow.promise.then(() => scan(...args)))
    const calls = [db.update('k', append('a')), db.clear({ prefix: 'index' }), db.update('k', append('b'))]
    await new Promise(setImmediate)
    slow.resolve()
    await Promise.all(calls)
    expect(await db.get('index')).toBe('ab')
  })

  test('does not make the commit of a transaction wait for an update', async () => {
    const { db, store } = await opened()
    const { held, release } = holdWrite(store, true)
    const updated = db.update('k', append('a'))
    await held
    await db.transaction((tx) => tx.put('k', 'T'))
    release()
    expect(await updated).toBe('Ta')
  })
})

describe('hooks and listeners', () => {
  test('see each call, and a hook that throws fails only its own', async () => {
    const { db, store } = await opened()
    const [users, index] = [db.sublevel('users'), db.sublevel('index')]
    users.hooks.prewrite.add((operation, batch) => {
      batch.add({ type: 'put', sublevel: index, key: operation.value, value: operation.key })
      if (operation.value.endsWith('!')) throw new Error('refused')
      operation.value = operation.value.toUpperCase()
    })
    const events: unknown[] = []
    users.on('write', ([{ key, value, tag }]) => events.push([key, value, tag, store.writes.length]))
    const calls = [...'a!b'].map((text) => users.update('k', append(text), { tag: text } as object))
    expect(await outcomes(calls)).toEqual(['a', 'LEVEL_HOOK_ERROR', 'Ab'])
    expect(events).toEqual([
      ['k', 'A', 'a', 1],
      ['k', 'AB', 'b', 1],
    ])
    expect(await index.keys().all()).toEqual(['Ab', 'a'])
  })

  test.each([{}, { while: Number.MAX_SAFE_INTEGER }])(
    'may move the write, and its read is checked (%o)',
    async (options) => {
      const { db, store } = await opened()
      await db.put('k', 'old')
      const [rival] = store.writes[0]!
      db.hooks.prewrite.add((operation) => Object.assign(operation, { key: 'moved' }))
      const change = (value?: string): string => {
        if (value === 'old') void store.write([{ ...rival!, value: Buffer.from('new') }])
        return `${value}!`
      }
      await db.update('k', change, options)
      expect(await db.get('moved')).toBe('new!')
    },
  )

  test('may set an expiry, which later calls keep', async () => {
    const { db, store } = await opened()
    db.hooks.prewrite.add((operation) => operation.value === 'a' && Object.assign(operation, { ttl: 70 }))
    await Promise.all([db.update('k', append('a')), db.update('k', append('b'))])
    expect(store.writes).toMatchObject([[{ ttlMs: 70 }]])
  })

  test('may ask for a sync', async () => {
    const { db, store } = await opened()
    const { sync } = Object.assign(store, { sync: vi.fn(async () => {}) })
    db.hooks.prewrite.add((operation) => Object.assign(operation, { sync: true }))
    await db.update('k', append('a'))
    expect(sync).toHaveBeenCalledTimes(1)
  })

  test('hear nothing of an attempt that lost', async () => {
    const { db, store } = await opened()
    const listener = vi.fn()
    db.on('write', listener)
    vi.spyOn(store, 'write').mockRejectedValueOnce(new CordilleraError('VERSION_MISMATCH'))
    await db.update('k', append('a'))
    expect(listener).toHaveBeenCalledTimes(1)
  })

  test('do not fail other calls with an operation that the store refuses', async () => {
    const { db, store } = await opened()
    db.hooks.prewrite.add(({ value }, batch) => batch.add({ type: 'put', key: `by:${value.at(-1)}`, value }))
    const write = store.write.bind(store)
    vi.spyOn(store, 'write').mockImplementation(async (operations, ...rest) => {
      if (operations.some(({ key }) => key.endsWith('by:!'))) throw new CordilleraError('PERMISSION_DENIED')
      return write(operations, ...rest)
    })
    const calls = [...'ab!c'].map((text) => db.update('k', append(text)))
    expect(await outcomes(calls)).toEqual(['a', 'ab', 'PERMISSION_DENIED', 'abc'])
  })

  test('still run while close() waits for the calls', async () => {
    const { db, store } = await opened()
    const users = db.sublevel('users')
    users.hooks.prewrite.add(({ value }, batch) => batch.add({ type: 'put', key: value, value }))
    await users.open()
    const calls = [users.update('k', append('a')), users.put('k', 'P'), users.update('k', append('b')), db.close()]
    expect(await Promise.all(calls)).toEqual(['a', undefined, 'Pb', undefined])
    expect(store.writes.map(({ length }) => length)).toEqual([2, 2, 2])
    await expect(db.update('k', append('c'))).rejects.toEqual(coded('LEVEL_DATABASE_NOT_OPEN'))
  })
})
