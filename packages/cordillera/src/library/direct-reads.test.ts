import { Router } from '@cordillera/router'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { type Cordillera, open } from '../index.js'

type Database = Cordillera<string, unknown>

async function filled(): Promise<Database> {
  const db = open<string, unknown>(':memory:', { valueEncoding: 'json' })
  onTestFinished(() => db.close())
  await db.put('a', 1)
  await db.put('ttl', 2, { ttl: 600_000 })
  await db.put('bad', '{', { valueEncoding: 'utf8' })
  return db
}

/** Each makes a call that resolves to the value 1, or to true. */
const READS: Record<string, (db: Database) => Promise<() => Promise<unknown>>> = {
  get: async (db) => () => db.get('a'),
  'a get with options': async (db) => () => db.get('a', { valueEncoding: 'utf8' }).then(Number),
  'a get with a signal': async (db) => () => db.get('a', { signal: new AbortController().signal }),
  'a get of an absent key': async (db) => () => db.get('none').then((value) => value === undefined),
  'a get of an entry with a ttl': async (db) => () => db.get('ttl').then((value) => value === 2),
  'a get that cannot decode': async (db) => () => db.get('bad').catch(({ code }) => code === 'LEVEL_DECODE_ERROR'),
  getEntry: async (db) => () => db.getEntry('a').then((entry) => entry!.value),
  has: async (db) => () => db.has('a'),
  getMany: async (db) => () => db.getMany(['a', 'ttl']).then(([value]) => value),
  hasMany: async (db) => () => db.hasMany(['a', 'ttl']).then(([has]) => has),
  'a get at a snapshot': async (db) => {
    const snapshot = db.snapshot()
    await db.put('a', 5)
    return () => db.get('a', { snapshot })
  },
  'a get in a nested sublevel, with tuples and msgpack': async (db) => {
    const inner = db
      .sublevel('outer')
      .sublevel<unknown[], number>('inner', { keyEncoding: 'tuple', valueEncoding: 'msgpack' })
    await inner.put(['é', 1], 1)
    return () => inner.get(['é', 1])
  },
  'a transaction': async (db) => () => db.transaction((tx) => tx.get('a')),
  'a transaction that fails': async (db) => () =>
    db.transaction(async (tx) => Promise.reject(await tx.get('a'))).catch((value) => value),
}

describe.for(Object.entries(READS))('%s', ([_, prepare]) => {
  it('needs no request', async () => {
    const read = await prepare(await filled())
    const requests = vi.spyOn(Router.prototype, 'read')
    onTestFinished(() => requests.mockRestore())
    const needsRequest = async (): Promise<boolean> => {
      requests.mockClear()
      expect(Number(await read())).toBe(1)
      return requests.mock.calls.length > 0
    }
    // The oracle may have to store a new bound first.
    await expect.poll(needsRequest).toBe(false)
  })

  it('lets timers and writes run in an endless loop', async () => {
    const db = await filled()
    const read = await prepare(db)
    let isDone = false
    setTimeout(() => db.put('other', 1).then(() => (isDone = true)))
    for (let reads = 0; !isDone && reads < 1e6; reads++) await read()
    expect(isDone).toBe(true)
  })
})

it('a burst of gets does not read all its values in one turn, and no later write overtakes it', async () => {
  const db = await filled()
  const large = 'x'.repeat(1 << 20)
  await db.put('large', large)
  const requests = vi.spyOn(Router.prototype, 'read')
  onTestFinished(() => requests.mockRestore())
  const gets = Array.from({ length: 40 }, () => db.get('large'))
  await db.put('large', 'later')
  expect((await Promise.all(gets)).every((value) => value === large)).toBe(true)
  expect(requests.mock.calls.length).toBeGreaterThan(20)
})

it('close() delivers the results that wait for a turn', async () => {
  const db = await filled()
  let delivered = 0
  for (let i = 0; i < 3_000; i++) void db.get('a').then(() => delivered++)
  await db.close()
  expect(delivered).toBe(3_000)
})

it('a key is encoded once, also if its get becomes a request', async () => {
  const encode = vi.fn((key: string) => key)
  const keyEncoding = { name: 'counted', format: 'utf8', encode, decode: (key: string) => key } as const
  const db = open(':memory:', { keyEncoding })
  onTestFinished(() => db.close())
  await db.put('large', 'x'.repeat(1 << 20))
  encode.mockClear()
  await Promise.all(Array.from({ length: 40 }, () => db.get('large')))
  expect(encode).toHaveBeenCalledTimes(40)
})
