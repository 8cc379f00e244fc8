import { beforeEach, expect, it } from 'vitest'
import type { Cordillera } from '../database.js'
import { coded, fakeDatabase, puts } from '../testing/fake-store.js'

let db: Cordillera

beforeEach(() => {
  db = fakeDatabase().db
})

it('onDecodeError skips an entry in a watch, and drops it from a mirror', async () => {
  const numbers = db.sublevel<string, number>('n', { valueEncoding: 'json' })
  await numbers.put('a', 1)
  const skipped: string[] = []
  const mirror = await numbers.mirror({ onDecodeError: () => {} })
  const watch = numbers.watch({ onDecodeError: (_, key) => skipped.push(`${key}`) })
  await numbers.batch(puts('a', '2'), { valueEncoding: 'utf8' })
  expect((await watch.next()).value?.events).toEqual([{ type: 'put', key: '2', value: 2 }])
  await mirror.sync()
  expect([skipped, [...mirror]]).toEqual([['a'], [['2', 2]]])
})

it('a watch ends with its signal, and names the reason', async () => {
  const controller = new AbortController()
  const next = db.watch({ signal: controller.signal }).next()
  controller.abort('enough')
  await expect(next).rejects.toMatchObject({ code: 'LEVEL_ABORTED', cause: 'enough' })
})

it('a mirror that outgrows maxBytes fails every read', async () => {
  await db.put('a', '1')
  const mirror = await db.mirror({ maxBytes: 100 })
  const failed = new Promise((resolve) => mirror.on('error', resolve))
  await db.put('b', 'x'.repeat(100))
  expect(await failed).toEqual(coded('OVERLOADED'))
  expect(() => mirror.get('a')).toThrow(coded('OVERLOADED'))
})
