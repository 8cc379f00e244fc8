import * as fc from 'fast-check'
import { describe, expect, it, onTestFinished } from 'vitest'
import { type Cordillera, open } from '../index.js'
import { scratchPath } from '../testing/scratch-path.js'

function opened(location = ':memory:'): Cordillera {
  const db = open(location)
  onTestFinished(() => db.close())
  return db
}

const contentOf = async (db: Cordillera) => Object.fromEntries(await db.iterator().all())
const beyond = (key: string) => ({ code: 'OUT_OF_BOUNDS', retry: 'never', details: { key } })
const codeOf = (call: Promise<unknown>) => call.then(() => 'ok').catch(({ code }) => code)
const add = (key: string, by: number, options?: object) => ({ type: 'add', key, by, ...options }) as const
const put = (key: string, value: string) => ({ type: 'put', key, value }) as const

type Form = (db: Cordillera, by: number, options: object) => Promise<unknown>

/** Each one adds to `n`. All but the first also count the call in `z`. */
const FORMS = Object.entries<Form>({
  'a call of its own': (db, by, options) => db.add('n', by, options).then(() => db.add('z')),
  'a batch': (db, by, options) => db.batch([add('z', 1), add('n', by, options)]),
  'a chained batch': async (db, by, options) => {
    await db.open({ passive: true })
    return db.batch().add('z', 1).add('n', by, options).write()
  },
  'a transaction': (db, by, options) => db.transaction((tx) => Promise.all([tx.add('z'), tx.add('n', by, options)])),
  'a transaction that reads the sum': (db, by, options) =>
    db.transaction((tx) => Promise.all([tx.add('z'), tx.add('n', by, options), tx.get('n')])),
  'a batch in a transaction': (db, by, options) =>
    db.transaction((tx) => tx.batch([add('z', 1), add('n', by, options)])),
})

describe.each(FORMS)('a bound in %s', (_, write) => {
  it.each([[[]], [['o']]])('sells exactly the stock, with ranges from %j', async (splits) => {
    const db = opened()
    await db.presplit(splits)
    await db.put('n', '7')
    const codes = await Promise.all(Array.from({ length: 12 }, () => codeOf(write(db, -1, { min: 0 }))))
    expect(codes.filter((code) => code !== 'ok')).toEqual(Array(5).fill('OUT_OF_BOUNDS'))
    expect(await contentOf(db)).toEqual({ n: '0', z: '7' })
  })

  it('counts an absent key as 0, and names it with its sublevel', async () => {
    const db = opened()
    const level = db.sublevel('s') as unknown as Cordillera
    await expect(write(level, 3, { max: 2 })).rejects.toMatchObject(beyond('!s!n'))
    await expect(write(db, 3, { min: 4, sublevel: level })).rejects.toMatchObject(beyond('!s!n'))
    await write(level, 3, { min: 3, max: 3 })
    expect(await contentOf(db)).toEqual({ '!s!n': '3', '!s!z': '1' })
  })

  it.each([
    { min: 0.5 },
    { max: '1' },
    { min: null },
    { min: undefined },
    { max: 2 ** 52 },
    { min: Number.NaN },
    { min: 2, max: 1 },
  ])('is refused as %o', async (bounds) => {
    const db = opened()
    expect([await codeOf(write(db, 1, bounds)), await contentOf(db)]).toEqual(['BAD_REQUEST', {}])
  })
})

it('a batch or transaction holds each bound for its own sum', async () => {
  const db = opened()
  const small = fc.integer({ min: -4, max: 4 })
  const addition = { by: small, min: fc.integer({ min: -6, max: 0 }), max: fc.nat(6) }
  const additions = fc.array(fc.record(addition, { requiredKeys: ['by'] }), { minLength: 2, maxLength: 4 })
  const matchesModel = fc.asyncProperty(
    small,
    additions,
    fc.boolean(),
    fc.boolean(),
    async (first, all, isPut, isTx) => {
      await db.put('n', isPut ? '99' : `${first}`)
      const operations = [...(isPut ? [put('n', `${first}`)] : []), ...all.map(({ by, ...own }) => add('n', by, own))]
      let sum = first
      const fits = all.every(({ by, min = -99, max = 99 }) => {
        sum += by
        return sum >= min && sum <= max
      })
      const inTurn = async (tx: Pick<Cordillera, 'batch'>) => {
        for (const operation of operations) await tx.batch([operation])
      }
      expect(await codeOf(isTx ? db.transaction(inTurn) : db.batch(operations))).toBe(fits ? 'ok' : 'OUT_OF_BOUNDS')
      expect(Number(await db.get('n'))).toBe(fits ? sum : isPut ? 99 : first)
    },
  )
  await fc.assert(matchesModel, { seed: 1, numRuns: 300 })
})

it('refuses a write that would drop a bound, and bounds among the options of a batch', async () => {
  const db = opened()
  const bounded = add('n', -1, { min: 0 })
  const calls = [
    db.batch([bounded, put('n', '5')]),
    db.batch([bounded, add('n', 1), { type: 'del', key: 'n' }]),
    db.transaction((tx) => tx.batch([bounded, put('n', '5')])),
    db.transaction((tx) => tx.batch([bounded]).then(() => tx.del('n'))),
    db.batch([add('n', -1)], { min: 0 } as object),
  ]
  expect([await Promise.all(calls.map(codeOf)), await contentOf(db)]).toEqual([calls.map(() => 'BAD_REQUEST'), {}])
})

it('an idempotency key keeps its verdict across a restart, and covers the bounds', async () => {
  const location = scratchPath()
  const calls = (db: Cordillera, bounds: object) =>
    Promise.all([
      codeOf(db.add('n', -1, { ...bounds, idempotencyKey: 'alone' })),
      codeOf(db.batch([add('n', -1, bounds), put('z', '')], { idempotencyKey: 'batch' })),
    ])
  const first = opened(location)
  expect(await calls(first, { min: 0 })).toEqual(['OUT_OF_BOUNDS', 'OUT_OF_BOUNDS'])
  await first.put('n', '9')
  await first.close()
  const db = opened(location)
  expect(await calls(db, { min: 0 })).toEqual(['OUT_OF_BOUNDS', 'OUT_OF_BOUNDS'])
  for (const other of [{}, { max: 0 }]) expect(await calls(db, other)).toEqual(Array(2).fill('IDEMPOTENCY_KEY_REUSED'))
  expect(await contentOf(db)).toEqual({ n: '9' })
})

it('an expired counter counts as 0', async () => {
  const db = opened()
  await db.put('n', '9', { expiresAt: 1 })
  await expect(db.add('n', -1, { min: 0 })).rejects.toMatchObject(beyond('n'))
  await expect(db.batch([add('n', -1, { min: 0 })])).rejects.toMatchObject(beyond('n'))
})

it.each([[[]], [['o']]])("a hook's bound fails only the updates beyond it, with ranges from %j", async (splits) => {
  const db = opened()
  await db.presplit(splits)
  db.hooks.prewrite.add((operation, batch) => {
    if (operation.key === 'z') batch.add(add('n', 1, { max: 5 }))
  })
  const codes = await Promise.all(Array.from({ length: 8 }, () => codeOf(db.update('z', (old = '') => `${old}x`))))
  expect(codes).toEqual([...Array(5).fill('ok'), ...Array(3).fill('OUT_OF_BOUNDS')])
  expect(await contentOf(db)).toEqual({ n: '5', z: 'xxxxx' })
})

it('an update whose hook puts a counter is not refused for the bound of another update', async () => {
  const db = opened()
  await db.put('n', '1')
  db.hooks.prewrite.add((operation, batch) => {
    if (operation.key === 'z') batch.add(operation.value === 'restock' ? put('n', '1') : add('n', -1, { min: 0 }))
  })
  const steps = ['sell', 'restock', 'sell', 'sell']
  const codes = await Promise.all(steps.map((step) => codeOf(db.update('z', () => step))))
  expect([codes, await db.get('n')]).toEqual([['ok', 'ok', 'ok', 'OUT_OF_BOUNDS'], '0'])
})
