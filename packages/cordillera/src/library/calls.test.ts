import { tracingChannel } from 'node:diagnostics_channel'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeEach, expect, it, onTestFinished } from 'vitest'
import { type Cordillera, destroy, importLevel, open, repair } from '../index.js'

const path = mkdtempSync(join(tmpdir(), 'cordillera-calls-'))
const opened: Cordillera[] = []
let db: Cordillera

beforeEach(() => {
  db = open(path, { keyspace: `k${opened.length}` })
  opened.push(db)
})
afterAll(async () => {
  await Promise.all(opened.map((each) => each.close()))
  rmSync(path, { recursive: true })
})

const coded = (code: string, text = '') => expect.objectContaining({ code, message: expect.stringContaining(text) })

it.each<[string, (options: never) => Promise<unknown>, unknown]>([
  ['destroy() has no option', (options) => Reflect.apply(destroy, null, [path, options]), { keyspace: 'a' }],
  ['repair() has no option', (options) => Reflect.apply(repair, null, [path, options]), { dryRun: true }],
  ['importLevel() has no option', (options) => importLevel(path, db, options), { prefix: 'a' }],
  ['target is a path', (options) => importLevel(path, db, options), { keyspace: 'other' }],
])('a refused option says: %s', async (text, call, options) => {
  await db.open()
  await expect(call(options as never)).rejects.toEqual(coded('BAD_REQUEST', text))
})

it('a transaction that conflicts with its own write through a session ends with a hint', async () => {
  const session = db.session()
  let attempts = 0
  const outcome = db.transaction(async (tx) => {
    await session.put('k', `${++attempts}`)
    await tx.put('k', 'inner')
  })
  await expect(outcome).rejects.toEqual(coded('TRANSACTION_CONFLICT', 'write through tx'))
  expect(attempts).toBe(2)
})

it('a prefix without keys takes no space', async () => {
  await db.put('a', '1')
  expect(await db.approximateSize({ prefix: 'none' })).toBe(0)
})

it('a transaction gets its turn on a key that is written all the time', async () => {
  let isOver = false
  const rival = async (): Promise<void> => {
    while (!isOver) await db.put('hot', 'rival')
  }
  const loser = db.transaction(async (tx) => {
    // The rival has time for a put during each of these.
    for (let i = 0; i < 3; i++) await db.put('other', `${i}`)
    await tx.put('hot', 'loser')
    return 'committed'
  })
  const [outcome] = await Promise.all([loser.finally(() => (isOver = true)), rival()])
  expect(outcome).toBe('committed')
})

it('transactions on one key wait in a queue, which tracing shows and close awaits', async () => {
  const messages: unknown[] = []
  const onEnd = (message: unknown): void => {
    if (Reflect.get(Object(message), 'operation') === 'transaction') messages.push(message)
  }
  const { asyncEnd } = tracingChannel('cordillera')
  asyncEnd.subscribe(onEnd)
  onTestFinished(() => void asyncEnd.unsubscribe(onEnd))
  await db.open()
  const raised = Array.from({ length: 20 }, () =>
    db.transaction(async (tx) => tx.put('n', `${Number((await tx.get('n')) ?? 0) + 1}`)),
  )
  await Promise.all([...raised, db.close()])
  expect(messages[0]).toMatchObject({ attempts: 1, conflicts: 0, waitedMs: 0 })
  expect(messages[19]).toMatchObject({ attempts: 2, conflicts: 1, waitedMs: expect.toSatisfy((ms) => ms > 0) })
  expect(messages[0]).not.toHaveProperty('conflictKey')
  expect(messages[19]).toHaveProperty('conflictKey', 'n')
  await db.open()
  expect(await db.get('n')).toBe('20')
})
