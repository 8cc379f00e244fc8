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
