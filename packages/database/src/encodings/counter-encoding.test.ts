import { deserialize, serialize } from 'node:v8'
import { expect, it } from 'vitest'
import type { Cordillera } from '../database.js'
import { coded, fakeDatabase } from '../testing/fake-store.js'
import { checkCounterEncoding } from './counter-encoding.js'

const own = (name: string, decode: (bytes: Buffer) => unknown) => ({
  name,
  format: 'buffer',
  encode: serialize,
  decode,
})

it.each([
  'tuple',
  'hex',
  own('v8', deserialize),
  own('uint8', (bytes) => bytes.readUInt8()),
  own('cents', (bytes) => Number(bytes) / 100),
  own('async', async (bytes) => deserialize(bytes)),
])('every form of add is refused under %o', async (valueEncoding) => {
  const { db, store } = fakeDatabase({ valueEncoding } as never)
  await db.open()
  const adds = [
    () => db.add('n'),
    () => db.batch([{ type: 'add', key: 'n', by: 1 }]),
    async () => db.batch().add('n'),
    () => db.transaction((tx) => tx.add('n')),
    () => db.sublevel('s', { valueEncoding } as never).add('n'),
  ]
  for (const add of adds) await expect(add()).rejects.toEqual(coded('BAD_REQUEST', 'cannot read a counter'))
  expect(store.writes.flat()).toEqual([])
})

it.each(['utf8', 'json', 'buffer', 'view', own('bigint', (bytes) => BigInt(String(bytes)))])(
  '%o reads a counter back',
  (encoding) => {
    expect(() => checkCounterEncoding(fakeDatabase().db.valueEncoding(encoding as never) as never)).not.toThrow()
  },
)

it.each(['minimum', 'Max', 'floor', 'maxValue'])('every form of add refuses the option %s', async (name) => {
  const { db, store } = fakeDatabase()
  const limit: object = { [name]: 0 }
  const add = { type: 'add', key: 'n', by: -1 } as const
  for (const level of [db, db.sublevel('s') as unknown as Cordillera]) {
    await level.open()
    const adds = [
      () => level.add('n', -1, limit),
      () => level.batch([{ ...add, ...limit }]),
      () => level.batch([add], limit),
      async () => level.batch().add('n', -1, limit),
      () => level.batch().add('n', -1).write(limit),
      () => level.transaction((tx) => tx.add('n', -1, limit)),
    ]
    for (const call of adds)
      await expect(call(), String(call)).rejects.toEqual(coded('BAD_REQUEST', `no option "${name}"`))
  }
  expect(store.writes.flat()).toEqual([])
  await db.put('k', 'v', limit)
})
