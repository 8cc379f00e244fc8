import { beforeEach, expect, it, vi } from 'vitest'
import { Cordillera } from './database.js'
import { coded, fakeDatabase, puts } from './testing/fake-store.js'

let db: Cordillera

beforeEach(() => {
  db = fakeDatabase().db
})

it('a sublevel keeps its encoding and hook on every way into a transaction', async () => {
  const users = db.sublevel<string, object>('users', { valueEncoding: 'json' })
  const index = db.sublevel('index')
  users.hooks.prewrite.add(({ key }, batch) => batch.add({ type: 'put', sublevel: index, key, value: '' }))
  await db.transaction(async (tx) => {
    await tx.sublevel(index).sublevel(users).put('a', {})
    await tx.sublevel(users).put('b', {})
    await tx.put('c', {}, { sublevel: users })
  })
  await users.transaction((tx) => tx.put('d', {}))
  expect(await users.values().all()).toEqual([{}, {}, {}, {}])
  expect(await index.keys().all()).toEqual(['a', 'b', 'c', 'd'])
  expect(await users.getEntry('a')).toMatchObject({ value: {} })
})

it('a nested sublevel has checks, onVersion and entries', async () => {
  const nested = db.sublevel('a').sublevel('b')
  let version = 0
  await nested.batch(puts('k'), { onVersion: (written) => (version = written) })
  const stale = nested.batch([{ type: 'check', key: 'k', ifVersion: 0 }, ...puts('l')])
  await expect(stale).rejects.toEqual(coded('VERSION_MISMATCH'))
  await nested.batch([{ type: 'check', key: 'k', ifVersion: version }])
  const entries: object[] = []
  for await (const entry of nested.entries()) entries.push(entry)
  expect(entries).toEqual([{ key: 'k', value: 'k', version }])
})

it('calls on new sublevels of a transaction take effect in the order of the calls', async () => {
  const reads = await db.transaction((tx) => {
    void tx.sublevel('s', {}).sublevel('t', {}).put('a', 'first')
    void tx.put('!s!!t!a', 'second')
    const before = tx.sublevel('s', {}).values().all()
    const absent = tx.get('!s!b')
    void tx.sublevel('s', {}).batch().put('b', 'chained').write()
    return Promise.all([before, absent, tx.get('!s!b'), tx.values().all()])
  })
  expect(reads).toEqual([['second'], undefined, 'chained', ['second', 'chained']])
  await db.transaction((tx) => {
    void tx.sublevel('s', {}).put('c', 'cleared')
    void tx.clear()
  })
  expect(await db.keys().all()).toEqual([])
})

it('the sublevels of a transaction close with it', async () => {
  const [tx, view] = await db.transaction((tx) => [tx, tx.sublevel('s', {}).sublevel('t', {})] as const)
  expect(view.status).toBe('closed')
  await expect(tx.sublevel('late', {}).put('k', 'v')).rejects.toEqual(coded('LEVEL_DATABASE_NOT_OPEN'))
})

it('the condition of a call does not apply to the operations that a hook adds', async () => {
  const users = db.sublevel('users')
  await users.put('count', '0')
  users.hooks.prewrite.add((_, batch) => batch.add({ type: 'put', key: 'count', value: '1' }))
  await users.put('ada', 'new', { ifVersion: 0 })
  expect(await users.values().all()).toEqual(['new', '1'])
})

it('a hook of the database reaches its sublevels from inside a transaction', async () => {
  const index = db.sublevel('index')
  db.hooks.prewrite.add(({ key }, batch) => batch.add({ type: 'put', sublevel: index, key, value: '' }))
  await db.transaction((tx) => tx.put('a', '1'))
  expect(await db.keys().all()).toEqual(['!index!a', 'a'])
})

it('a transaction refuses a name alone, whether or not the database has such a sublevel', async () => {
  const known = db.sublevel('known', { valueEncoding: 'json' })
  // The error must not also advise a name with options, because that form skips the hooks.
  const refusal = expect.objectContaining({
    code: 'BAD_REQUEST',
    message: expect.stringMatching(/as in tx\.sublevel\(users\)$/),
  })
  for (const name of ['known', 'unknown', ['known', 'nested']]) {
    await expect(db.transaction((tx) => tx.sublevel(name))).rejects.toEqual(refusal)
    await expect(db.transaction((tx) => tx.sublevel(name, null as never))).rejects.toEqual(refusal)
    await expect(known.transaction((tx) => tx.sublevel(name))).rejects.toEqual(refusal)
  }
})

it('a name with options means the same in a transaction as on the database', async () => {
  const other = db.sublevel('s', { keyEncoding: 'json', valueEncoding: 'hex' })
  other.hooks.prewrite.add(() => expect.unreachable())
  const created: string[] = []
  db.hooks.newsub.add(({ prefix }) => created.push(prefix))
  await db.sublevel('s', { valueEncoding: 'json' }).put('a', 'v')
  await db.transaction((tx) => tx.sublevel('s', { valueEncoding: 'json' }).put('b', 'v'))
  expect(Object.fromEntries(await db.iterator().all())).toEqual({ '!s!a': '"v"', '!s!b': '"v"' })
  expect(created).toEqual(['!s!', '!s!'])
})

it('add does not overtake the calls that wait for a new sublevel to open', async () => {
  await db.open()
  const counters = db.sublevel('counters')
  const calls = [counters.getEntry('n'), counters.put('n', '5'), counters.add('n')]
  expect(await Promise.all(calls)).toEqual([undefined, undefined, 6])
})

it('plain calls on sublevels build no database for their transaction', async () => {
  const users = db.sublevel('app').sublevel<Buffer, object>('users', { keyEncoding: 'buffer', valueEncoding: 'json' })
  const visits = db.sublevel('visits')
  const [ada, grace] = [Buffer.of(0xff), Buffer.of(0xfe)]
  await users.put(grace, { n: 0 })
  const create = vi.spyOn(Cordillera, 'create')
  await users.transaction(async (tx) => {
    await tx.put(ada, { n: 1 })
    await tx.del(grace)
    await tx.sublevel(visits).add('ada', 2)
    expect(await tx.getMany([ada, grace])).toEqual([{ n: 1 }, undefined])
  })
  await db.transaction(async (tx) => tx.put(grace, (await tx.get(ada, { sublevel: users }))!, { sublevel: users }))
  expect(create).not.toHaveBeenCalled()
  create.mockRestore()
  expect([await users.getMany([ada, grace]), await visits.get('ada')]).toEqual([[{ n: 1 }, { n: 1 }], '2'])
})

it("a transaction's view of a sublevel stays the same, and works as an option until the end", async () => {
  const users = db.sublevel('users')
  const [used, unused] = await db.transaction(async (tx) => {
    const [view, other] = [tx.sublevel(users), tx.sublevel(db.sublevel('other'))]
    await tx.put('a', '1', { sublevel: view })
    await tx.batch([{ type: 'put', sublevel: view, key: 'b', value: '2' }])
    await view.put('c', '3')
    expect(tx.sublevel(users) === view).toBe(true)
    expect(await view.keys().all()).toEqual(['a', 'b', 'c'])
    await expect(db.get('a', { sublevel: view })).rejects.toEqual(coded('BAD_REQUEST'))
    return [view, other]
  })
  for (const late of [used!, unused!])
    await expect(late.put('d', '4')).rejects.toEqual(coded('LEVEL_DATABASE_NOT_OPEN'))
  expect(await db.keys().all()).toEqual(['!users!a', '!users!b', '!users!c'])
})

it("a write through a sublevel of a transaction reaches the parent's hook", async () => {
  const parent = db.sublevel('parent')
  const child = parent.sublevel('child')
  parent.hooks.prewrite.add((_, batch) => batch.add({ type: 'put', key: 'seen', value: '' }))
  await child.transaction((tx) => tx.put('a', ''))
  expect(await parent.keys().all()).toEqual(['!child!a', 'seen'])
})

it('a sublevel finds its keys if its separator is not ASCII', async () => {
  const sublevel = db.sublevel('s', { separator: '!é' })
  await sublevel.put('a', '1')
  expect([await sublevel.get('a'), await sublevel.has('a')]).toEqual(['1', true])
})

const SEPARATORS = ['->', '>-', '::', '!é', '!😀', '!\x7f', '!\xff', '!\ud7ff', '!\u{10ffff}']

it.for(
  SEPARATORS.flatMap((separator) => ['utf8', 'buffer', 'view'].map((keyEncoding) => ({ separator, keyEncoding }))),
)(
  'clear() deletes exactly the keys of a sublevel with the separator $separator ($keyEncoding)',
  async ({ separator, keyEncoding }) => {
    const sublevel = db.sublevel('s', { separator, keyEncoding })
    const binary = { keyEncoding: 'buffer' }
    const neighbours = [-1, 1, 2].map((distance) => {
      const key = Buffer.from(sublevel.prefix)
      key[key.length - 1]! += distance
      return key
    })
    for (const key of neighbours) await db.put(key, '', binary)
    await sublevel.batch(puts('', 'a1', 'a2', 'é'))
    await sublevel.clear({ prefix: 'a' })
    expect(await sublevel.values().all()).toEqual(['', 'é'])
    await sublevel.clear()
    expect(await db.keys(binary).all()).toEqual(neighbours)
  },
)
