import { type Clock, CordilleraError } from '@cordillera/base'
import { expect, test, vi } from 'vitest'
import { RawConnection, serveFake, testClock } from '../testing/http-client.js'

/** One request for each code path that reads or writes data. */
const REQUESTS = [
  { path: '/v1/kv/a' },
  { path: '/v1/kv/a', headers: { 'if-none-match': '"7"' } },
  { method: 'PUT', path: '/v1/kv/a', body: 'v' },
  { method: 'PUT', path: '/v1/kv/a?ttlMs=5000', body: 'v' },
  { method: 'DELETE', path: '/v1/kv/a' },
  { path: '/v1/kv?limit=1' },
  {
    method: 'POST',
    path: '/v1/batch',
    body: '{"ops":[{"op":"put","key":"a","value":"v"}]}',
    headers: { 'content-type': 'application/json' },
  },
]

test('an overloaded node refuses reads and writes, but serves the admin API', async () => {
  let laterMs = 0
  const now = () => testClock.now() + laterMs
  const served = await serveFake({}, { ...testClock, now, after: (_, callback) => testClock.after(0, callback) })
  try {
    const { node } = served
    const answerLate = async () => {
      node.holding = true
      const answer = served.get('/v1/kv/a')
      await vi.waitUntil(() => node.held.length > 0, 30_000)
      laterMs += 1_200
      node.holding = false
      for (const release of node.held.splice(0)) release()
      expect((await answer).status).toBe(404)
    }
    const answers = async () => {
      const all = []
      for (const request of REQUESTS) all.push(await served.send(request))
      return all
    }
    node.load.operationsWaiting = 5_000
    await answerLate()
    await answerLate()
    for (const answer of await answers()) {
      expect(answer).toMatchObject({ status: 429, headers: { 'retry-after': '1' } })
      expect(answer.json()).toMatchObject({ code: 'OVERLOADED', retry: 'same-node' })
    }
    expect((await served.get('/v1/admin/cluster')).status).toBe(200)
    node.load.operationsWaiting = 10
    expect((await answers()).filter(({ status }) => status === 429)).toEqual([])
  } finally {
    await served.close()
  }
})

test('only the refused connection is paused for the Retry-After period', async () => {
  const pauses: (() => void)[] = []
  const after: Clock['after'] = (delayMs, callback) => {
    if (delayMs !== 1_000) return testClock.after(delayMs, callback)
    pauses.push(callback)
    return { cancel: () => {} }
  }
  const served = await serveFake({}, { ...testClock, after })
  try {
    served.node.failure = new CordilleraError('OVERLOADED')
    expect(await served.get('/v1/kv/a')).toMatchObject({ status: 429, headers: { 'retry-after': '1' } })
    served.node.failure = undefined
    let answered = 0
    const again = served.get('/v1/kv/a').finally(() => answered++)
    for (let i = 0; i < 10; i++) expect((await served.get('/v1/kv/b')).status).toBe(404)
    expect([answered, pauses.length]).toEqual([0, 1])
    pauses[0]!()
    expect((await again).status).toBe(404)
  } finally {
    await served.close()
  }
})

test('a request on a paused connection is answered before the server closes', async () => {
  const served = await serveFake()
  served.node.failure = new CordilleraError('OVERLOADED')
  const connection = new RawConnection(served.port).write('GET /v1/kv/a HTTP/1.1\r\nHost: x\r\n\r\n')
  await connection.until(({ received }) => received.endsWith('}'))
  served.node.failure = undefined
  connection.write('GET /v1/kv/b HTTP/1.1\r\nHost: x\r\n\r\n')
  await served.get('/livez')
  const closing = served.server.close(60_000)
  await connection.until(({ closed }) => closed)
  await closing
  expect(connection.received).toMatch(/HTTP\/1\.1 429 .*HTTP\/1\.1 404 .*Connection: close/s)
})
