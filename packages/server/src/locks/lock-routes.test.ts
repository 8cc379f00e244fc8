import { expiryOf, locksPrefix } from '@cordillera/ranges'
import { expect, it, onTestFinished, vi } from 'vitest'
import { serveFake } from '../testing/http-client.js'

it('refuses an id whose key holds another value, instead of retrying forever', async () => {
  const served = await serveFake()
  onTestFinished(() => served.close())
  served.node.data.set(`${locksPrefix('default')}a\0me`, { version: 1, value: Buffer.from('other') })
  const answer = await served.send({ method: 'POST', path: '/v1/locks?name=a&id=me' })
  expect(answer.json()).toMatchObject({ code: 'CONFLICT' })
})

it('lets no other route write to the keyspace of the locks', async () => {
  const served = await serveFake()
  onTestFinished(() => served.close())
  const query = '?keyspace=cordillera.locks'
  for (const request of [
    { method: 'PUT', path: `/v1/kv/a${query}`, body: 'other' },
    { method: 'POST', path: `/v1/kv/a${query}&add=1` },
    { method: 'POST', path: `/v1/kv/a${query}&touch=1` },
    { method: 'DELETE', path: `/v1/kv/a${query}` },
    { method: 'DELETE', path: `/v1/kv${query}&prefix=a` },
    { method: 'POST', path: `/v1/batch${query}`, body: '{"ops":[{"op":"put","key":"a","value":"b"}]}' },
  ]) {
    const answer = await served.send(request)
    expect([answer.status, answer.json().detail]).toEqual([400, expect.stringContaining('holds the locks')])
  }
})

it('keeps to waitMs when the cluster does not answer', async () => {
  const served = await serveFake()
  onTestFinished(() => served.close())
  vi.spyOn(served.node.router, 'scan').mockReturnValue(new Promise(() => {}))
  const answers = await Promise.all([
    served.send({ method: 'POST', path: '/v1/locks?name=a&id=me&waitMs=1' }),
    served.get('/v1/locks?name=a&not=0&waitMs=1'),
  ])
  expect(answers.map(({ status }) => status)).toEqual([504, 503])
})

/** Serves the lock `a`, whose entries a user has written as plain keys. The holder has the token 1. */
async function serveQueue(length: number, valueBytes = 4_000) {
  const served = await serveFake({ budgetBytes: 32 << 20 })
  onTestFinished(() => served.close())
  const value = Buffer.from(`{"ttlMs":15000,"ticket":0,"broken":false}\n${'v'.repeat(valueBytes)}`)
  for (let version = 1; version <= length; version++) {
    const entry = { version, value, expiresAt: expiryOf(version, 15_000) }
    served.node.data.set(`${locksPrefix('default')}a\0${version}`, entry)
  }
  return served
}

it.each([
  ['GET', '/v1/locks/all'],
  ['GET', '/v1/locks?name=a'],
  ['POST', '/v1/locks?name=a&id=me'],
  ['DELETE', '/v1/locks?name=a&break=true'],
])('refuses %s %s if the entries exceed the budget', async (method, path) => {
  const served = await serveQueue(3_000)
  expect((await served.send({ method, path })).json()).toMatchObject({ code: 'OVERLOADED' })
  expect(served.budget.pool('locks').bytes).toBe(0)
})

it('lets the read of a long queue wait for memory, while other locks are served', async () => {
  const served = await serveQueue(500)
  const others = served.budget.pool('http').open(undefined)
  others.charge(32 << 20)
  const waiting = served.get('/v1/locks?name=a')
  await vi.waitUntil(() => served.budget.waitingBytes > 0, { timeout: 30_000, interval: 1 })
  expect((await served.get('/v1/locks?name=b')).status).toBe(200)
  others.close()
  expect((await waiting).json()).toHaveProperty('queue.length', 500)
})

it('skips values that are too large for a lock, without keeping them', async () => {
  const served = await serveQueue(60, 1_000_000)
  expect((await served.get('/v1/locks?name=a')).json()).toHaveProperty('queue.length', 0)
})

it('ends a wait whose queue outgrows the budget, and releases its watch and memory', async () => {
  const served = await serveQueue(1)
  const [key, entry] = [...served.node.data][0]!
  const events = Array.from({ length: 5_000 }, (_, i) => ({ type: 'put' as const, key: key + i, ...entry }))
  const next = vi.fn().mockResolvedValueOnce([{ version: 1, events, reset: true }])
  const close = vi.fn()
  served.node.openWatch = () => ({ started: Promise.resolve(1), next, close })
  expect((await served.get('/v1/locks?name=a&not=1&waitMs=60000')).json()).toMatchObject({ code: 'OVERLOADED' })
  expect(close).toHaveBeenCalled()
  expect(served.budget.pool('watch').bytes).toBe(0)
})
