import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, expect, it } from 'vitest'
import { open } from '../index.js'

const path = mkdtempSync(join(tmpdir(), 'cordillera-counters-'))
const db = open(path)
afterAll(async () => {
  await db.close()
  rmSync(path, { recursive: true })
})

const codeOf = (call: Promise<unknown>) => call.then(() => 'resolved').catch(({ code }) => code)

it('concurrent adds each get their own sum, also while the database opens', async () => {
  const sums = await Promise.all(Array.from({ length: 2_000 }, () => db.add('n')))
  expect(sums.sort((a, b) => a - b)).toEqual(Array.from({ length: 2_000 }, (_, i) => i + 1))
  expect([await db.add('n', -2_042), await db.get('n')]).toEqual([-42, '-42'])
})

it('a sublevel has counters of its own, and json reads them as numbers', async () => {
  const calls = db.sublevel<string, number>('calls', { valueEncoding: 'json' })
  expect([await calls.add('n', 2, { ttl: 60_000 }), await db.add('n', 3, { sublevel: calls })]).toEqual([2, 5])
  const version = await calls.touch('n', 600_000)
  expect(await calls.getEntry('n')).toEqual({ value: 5, version, expiresAt: Math.ceil(version / 1_000) + 600_000 })
})

it('a watch hears nothing of a touch, but the entry ends at its new time', async () => {
  await db.put('t', 'v', { ttl: 600_000 })
  const watch = db.watch({ key: 't' })
  await db.touch('t', 1)
  expect((await watch.next()).value?.events).toEqual([{ type: 'expire', key: 't' }])
  await watch.close()
})

it('add and touch refuse what they cannot do', async () => {
  await db.batch().put('text', 'x').put('large', '1'.repeat(4_097)).write()
  const calls = {
    NOT_AN_INTEGER: [db.add('text'), db.add('large')],
    VALUE_TOO_LARGE: [db.touch('large', 1_000)],
    KEY_NOT_FOUND: [db.touch('absent', 1_000)],
    VERSION_MISMATCH: [db.touch('absent', 1_000, { ifVersion: 1 }), db.touch('text', 1_000, { ifVersion: 1 })],
    LEVEL_INVALID_KEY: [db.add(null as never)],
    LEVEL_NOT_SUPPORTED: [db.transaction((tx: typeof db) => void tx.touch('n', 1_000))],
    LEVEL_ABORTED: [db.add('n', 1, { signal: AbortSignal.abort() })],
    BAD_REQUEST: [
      db.add('n', 0.5),
      db.add('n', '1' as never),
      db.add('n', 2 ** 52),
      db.add('n', 1, { ifVersion: 1 } as never),
      db.touch('text', undefined as never),
      db.clear({ while: 1 } as never),
      db.put('k', 'v', { while: null as never }),
      db.get('k', { while: 1, maxStalenessMs: 5 }),
      db.transaction((tx) => tx.put('k', 'v', { while: 1 })),
    ],
  }
  const codes = Object.entries(calls).flatMap(([code, list]) => list.map(async (call) => [await codeOf(call), code]))
  for (const [actual, code] of await Promise.all(codes)) expect(actual).toBe(code)
})

it('every call with while works before that timestamp, and fails after it', async () => {
  await db.presplit(['m'])
  const sub = db.sublevel('sub')
  const both = ['a', 'z'].map((key) => ({ type: 'put' as const, key, value: '1' }))
  const calls = (options: { while: number }) => [
    () => db.put('a', '1', options),
    () => sub.put('a', '1', options),
    () => sub.del('a', options),
    () => sub.batch(both, options),
    () => db.batch(both, options),
    () => db.batch([{ type: 'check', key: 'absent', ifVersion: 0 }], options),
    () => sub.batch().put('a', '1').write(options),
    () => db.add('a', 1, options),
    () => db.batch([{ type: 'add', key: 'a', by: 1 }], options),
    () => db.batch().add('a').add('z').write(options),
    () => db.transaction((tx) => tx.add('a'), options),
    () => db.touch('a', 600_000, options),
    () => sub.get('a', options),
    () => db.getEntry('a', options),
    () => db.hasMany(['a', 'z'], options),
    () => db.transaction((tx) => tx.get('a'), options),
    () => db.transaction(async (tx) => tx.put('a', (await tx.get('z'))!), { isolation: 'serializable', ...options }),
  ]
  const now = await db.touch('n', 600_000)
  for (const call of calls({ while: now + 600e6 })) await call()
  const before = await db.getEntry('a')
  for (const call of calls({ while: now })) expect(await codeOf(call())).toBe('LOCK_LOST')
  expect(await db.getEntry('a')).toEqual(before)
})
