import { join } from 'node:path'
import { open } from 'cordillera'
import { expect, test } from 'vitest'
import { eventually } from './support/eventually.ts'
import { afterTest, scratchDirectory } from './support/scratch.ts'

/** Conditional writes and TTLs in an embedded database, with a real clock and disk. */
test('a conditional write or batch needs a matching version, and reports a mismatch', async () => {
  const db = open<string, { n: number }>(join(scratchDirectory(), 'db'), { valueEncoding: 'json' })
  afterTest(() => db.close())
  expect(await db.getEntry('k')).toBeUndefined()
  await db.put('k', { n: 1 }, { ifVersion: 0 })
  const { value, version } = (await db.getEntry('k'))!
  expect(value).toEqual({ n: 1 })
  const mismatch = { code: 'VERSION_MISMATCH', details: { version } }
  await expect(db.put('k', { n: 2 }, { ifVersion: 0 })).rejects.toMatchObject(mismatch)
  await expect(db.del('k', { ifVersion: version + 1 })).rejects.toMatchObject(mismatch)
  const batch = (ifVersion: number) =>
    db.batch([
      { type: 'put', key: 'other', value: { n: 3 } },
      { type: 'put', key: 'k', value: { n: 3 }, ifVersion },
    ])
  await expect(batch(version + 1)).rejects.toMatchObject(mismatch)
  expect(await db.has('other')).toBe(false)
  await batch(version)
  expect(await db.getMany(['k', 'other'])).toEqual([{ n: 3 }, { n: 3 }])
  const sublevel = db.sublevel('sub').sublevel<string, number>('sub', { valueEncoding: 'json' })
  await sublevel.put('k', 5, { ifVersion: 0 })
  const within = (await db.getEntry('k', { sublevel }))!
  await expect(sublevel.put('k', 6, { ifVersion: version })).rejects.toMatchObject({ code: 'VERSION_MISMATCH' })
  await sublevel.put('k', within.value + 1, { ifVersion: within.version })
  expect([await sublevel.get('k'), await db.getEntry('other', { sublevel })]).toEqual([6, undefined])
  expect([await db.getEntry('k', null), await db.getEntry('k', { sublevel: null })]).toMatchObject([
    { value: { n: 3 } },
    { value: { n: 3 } },
  ])
  await expect(db.getEntry(null as never, { sublevel })).rejects.toMatchObject({ code: 'LEVEL_INVALID_KEY' })
  for (const wrong of [{ ttl: 0 }, { ttl: 1.5 }, { ifVersion: -1 }]) {
    await expect(db.put('k', { n: 4 }, wrong)).rejects.toMatchObject({ code: 'BAD_REQUEST' })
  }
})

test('entries expire after their TTL, but stay visible to an earlier snapshot', async () => {
  const location = join(scratchDirectory(), 'db')
  const db = open(location)
  const sublevel = db.sublevel('sessions')
  await db.batch([
    { type: 'put', key: 'ends', value: 'v', ttl: 1_500 },
    { type: 'put', key: 'stays', value: 'v' },
  ])
  await sublevel.put('ends', 'v', { ttl: 1_500 })
  const snapshot = db.snapshot()
  expect([await db.get('ends', { snapshot }), await sublevel.get('ends')]).toEqual(['v', 'v'])
  await eventually('the entry expires', async () => !(await db.has('ends')))
  await eventually('the entry in the sublevel expires', async () => !(await sublevel.has('ends')))
  expect(await db.keys().all()).toEqual(['stays'])
  expect(await db.get('ends', { snapshot })).toBe('v')
  expect(await db.values({ snapshot }).all()).toHaveLength(3)
  await snapshot.close()
  await db.put('ends', 'again', { ifVersion: 0 })
  await db.close()
  const again = open(location)
  afterTest(() => again.close())
  expect(await again.getMany(['ends', 'stays'])).toEqual(['again', 'v'])
})
