import { expect, test, vi } from 'vitest'
import type { Cordillera } from '../database.js'
import { fakeDatabase, puts } from '../testing/fake-store.js'

const KEYS = Array.from({ length: 300 }, (_, i) => `${1000 + i}`)

test.each(['iterator', 'keys', 'values', 'entries'] as const)(
  'a loop over %s() with a small limit makes one request, also after a seek and in a transaction',
  async (method) => {
    const { db, store } = fakeDatabase()
    await db.batch(puts(...KEYS))
    const scan = vi.spyOn(store, 'scan')
    const requestsOf = async (level: Cordillera, target?: string): Promise<number> => {
      scan.mockClear()
      const iterator = level[method as 'keys']({ limit: 50 })
      if (target !== undefined) iterator.seek(target)
      const items = []
      for await (const item of iterator) items.push(item)
      expect(items).toHaveLength(50)
      return scan.mock.calls.length
    }
    expect([await requestsOf(db), await requestsOf(db, '1100'), await db.transaction(requestsOf)]).toEqual([1, 1, 1])
  },
)

test.each([
  [1_000, 1 << 20, 'standalone'],
  [128 << 10, 2 << 20, 'standalone'],
  [1 << 20, 4 << 20, 'standalone'],
  [1 << 20, 1 << 20, 'in a cluster'],
])('after values of %i bytes, an iterator asks for a page of %i bytes, %s', async (valueBytes, pageBytes, place) => {
  const { db, store } = fakeDatabase()
  Object.assign(store, { isStandalone: place === 'standalone' })
  for (const key of KEYS.slice(0, 17)) await db.put(key, 'x'.repeat(valueBytes))
  const scan = vi.spyOn(store, 'scan')
  let count = 0
  for await (const _ of db.values()) count++
  expect(count).toBe(17)
  expect(scan.mock.calls.slice(0, 2).map(([{ bytesMax }]) => bytesMax)).toEqual([1 << 20, pageBytes])
})
