import { describe, expect, it, vi } from 'vitest'
import type { Cordillera } from '../database.js'
import type { Sublevel } from '../sublevel.js'
import { coded, FakeStore, fakeDatabase, puts } from '../testing/fake-store.js'

type Call = (level: Cordillera | Sublevel) => unknown

async function drain(items: AsyncIterable<unknown>): Promise<void> {
  for await (const _ of items);
}

/** These wait for the database to open. */
const DEFERRED: Call[] = [
  (level) => level.open({ passive: true }),
  (level) => level.get('k'),
  (level) => level.get('k', { signal: new AbortController().signal }),
  (level) => level.getEntry('k'),
  (level) => level.getMany(['k']),
  (level) => level.has('k'),
  (level) => level.hasMany(['k']),
  (level) => level.put('k', 'v'),
  (level) => level.del('k'),
  (level) => level.batch(puts('k')),
  (level) => level.batch([{ type: 'check', key: 'k', ifVersion: 0 }]),
  (level) => level.clear(),
  (level) => level.add('n'),
  (level) => level.touch('k', 1_000),
  (level) => level.update('k', () => 'v'),
  (level) => level.iterator().next(),
  (level) => level.keys().nextv(1),
  (level) => level.values().all(),
  (level) => drain(level.iterator()),
  (level) => drain(level.entries()),
  (level) => drain(level.watch()),
  (level) => level.mirror(),
  (level) => drain(level.observe('l')),
  (level) => level.session().put('k', 'v'),
  (level) => level.session().lock('l'),
  (level) => level.transaction(() => {}),
  (level) => level.sublevel('new').get('k'),
  (level) => level.sublevel('new').open(),
]
const IMMEDIATE: Call[] = [(level) => level.batch(), (level) => level.snapshot(), (level) => level.getSync('k')]

const cause = new Error('the path is wrong')
const failing = () => fakeDatabase({}, { openStore: () => Promise.reject(cause) }).db

function failuresOf(level: Cordillera | Sublevel, calls: Call[]): Promise<unknown[]> {
  const failureOf = async (call: Call) => {
    try {
      return [`${call}`, await call(level)]
    } catch (error) {
      return [`${call}`, (error as { code: string }).code, (error as Error).cause]
    }
  }
  return Promise.all(calls.map(failureOf))
}

const explained = (calls: Call[], why: unknown = cause) =>
  calls.map((call) => [`${call}`, 'LEVEL_DATABASE_NOT_OPEN', why])

describe.each<[string, (db: Cordillera) => Cordillera | Sublevel]>([
  ['a database', (db) => db],
  ['a nested sublevel', (db) => db.sublevel('a').sublevel('b')],
])('%s', (_, levelOf) => {
  it('tells the calls that waited why it did not open', async () => {
    expect(await failuresOf(levelOf(failing()), DEFERRED)).toEqual(explained(DEFERRED))
  })

  it('tells later calls and iterators too', async () => {
    const level = levelOf(failing())
    const iterator = level.iterator()
    await expect(level.open({ passive: true })).rejects.toThrow()
    const calls = [...DEFERRED, ...IMMEDIATE, () => iterator.next()]
    expect(await failuresOf(level, calls)).toEqual(explained(calls))
    await expect(level.get('k')).rejects.toThrow('Database is not open: the path is wrong')
  })

  it('reports a failed postopen hook', async () => {
    const { db } = fakeDatabase()
    db.hooks.postopen.add(() => Promise.reject(cause))
    const hookError = expect.objectContaining({ code: 'LEVEL_HOOK_ERROR', cause })
    expect(await failuresOf(levelOf(db), DEFERRED)).toEqual(explained(DEFERRED, hookError))
  })

  it('says that some calls cannot wait for it to open', () => {
    const level = levelOf(fakeDatabase().db)
    for (const call of IMMEDIATE) expect(() => call(level)).toThrow(coded('LEVEL_DATABASE_NOT_OPEN', 'await open()'))
  })
})

it('a database forgets the cause once it opens, and its old sublevels say what they need', async () => {
  const openStore = vi.fn().mockRejectedValueOnce(cause).mockResolvedValue(new FakeStore())
  const { db } = fakeDatabase({}, { openStore })
  const users = db.sublevel('users')
  await expect(users.get('k')).rejects.toMatchObject({ cause })
  await db.open()
  await expect(users.get('k')).rejects.toEqual(coded('LEVEL_DATABASE_NOT_OPEN', 'its own open()'))
  await users.open()
  expect(await users.get('k')).toBeUndefined()
  await db.close()
  await expect(db.get('k')).rejects.not.toHaveProperty('cause')
})
