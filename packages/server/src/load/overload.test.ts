import type { Clock } from '@cordillera/base'
import { expect, test, vi } from 'vitest'
import { serveFake, testClock } from '../testing/http-client.js'

/** One request for each code path that reads or writes data. */
const REQUESTS = [
  { path: '/v1/kv/a' },
  { path: '/v1/kv/a', headers: { 'if-none-match': '"7"' } },
  { method: 'PUT', path: '/v1/kv/a', body: 'v' },
  { method: 'PUT', path: '/v1/kv/a?ttlMs=5000', body: 'v' },
  { method: 'DELETE', path: '/v1/kv/a' },
  { method: 'POST', path: '/v1/kv/a?touch=5000' },
  { method: 'DELETE', path: '/v1/kv?prefix=a' },
  { path: '/v1/kv?limit=1' },
  { path: '/v1/count' },
  { method: 'POST', path: '/v1/get-many', body: '{"keys":["a"]}' },
  {
    method: 'POST',
    path: '/v1/batch',
    body: '{"ops":[{"op":"put","key":"a","value":"v"}]}',
    headers: { 'content-type': 'application/json' },
  },
]

test('an overloaded node refuses reads and writes, but serves the admin API', async () => {
  const served = await serveFake({}, { ...testClock, after: (_, callback) => testClock.after(0, callback) })
  try {
    const { node } = served
    const answers = async () => {
      const all = []
      for (const request of REQUESTS) all.push(await served.send(request))
      return all
    }
    node.isOverloaded = (_, kind) => kind !== 'stale'
    for (const answer of await answers()) {
      expect(answer).toMatchObject({ status: 429, headers: { 'retry-after': '1' } })
      expect(answer.json()).toMatchObject({ code: 'OVERLOADED', retry: 'same-node' })
    }
    expect((await served.get('/v1/admin/cluster')).status).toBe(200)
    expect((await served.get('/v1/kv/a?maxStalenessMs=9')).status).toBe(404)
    node.isOverloaded = () => false
    expect((await answers()).filter(({ status }) => status === 429)).toEqual([])
  } finally {
    await served.close()
  }
})

test.each([
  ['/v1/get-many', '{"keys":["a","lost"]}', 'snapshot'],
  ['/v1/batch', '{"ops":[{"op":"put","key":"a","value":"v"},{"op":"put","key":"lost","value":"v"}]}', 'write'],
  ['/v1/kv/lost?touch=5000', '', 'renewal'],
  ['/v1/locks?name=lost&id=1', '', 'renewal'],
])('POST %s is admitted by all of its keys', async (path, body, expected) => {
  const served = await serveFake()
  try {
    served.node.isOverloaded = (keys, kind) => kind === expected && JSON.stringify(keys).includes('lost')
    const headers = { 'content-type': 'application/json' }
    expect((await served.send({ method: 'POST', path, body, headers })).json()).toMatchObject({ code: 'OVERLOADED' })
  } finally {
    await served.close()
  }
})

test.each(['/v1/kv/a?while=7', '/v1/locks?name=a'])('GET %s is admitted as the scan that it is', async (path) => {
  const served = await serveFake()
  try {
    served.node.isOverloaded = (keys) => JSON.stringify(keys).includes('"start"')
    expect((await served.get(path)).json()).toMatchObject({ code: 'OVERLOADED' })
  } finally {
    await served.close()
  }
})

test("admission learns the timeout of each request's operations", async () => {
  const served = await serveFake()
  try {
    const tryAdmit = vi.spyOn(served.node.router.admission, 'tryAdmit')
    const timeoutsOf = async (request: Parameters<typeof served.send>[0]) => {
      tryAdmit.mockClear()
      await served.send(request)
      return [...new Set(tryAdmit.mock.calls.map(([, , timeoutMs]) => timeoutMs))]
    }
    for (const request of REQUESTS) {
      const path = `${request.path}${request.path.includes('?') ? '&' : '?'}timeoutMs=700`
      expect(await timeoutsOf(request), request.path).toEqual([5_000])
      expect(await timeoutsOf({ ...request, path }), path).toEqual([700])
    }
    expect(await timeoutsOf({ method: 'POST', path: '/v1/locks?name=a&id=1&waitMs=700' })).toEqual([5_000])
  } finally {
    await served.close()
  }
})

test.each(['Retry-After has passed', 'the server closes'])('a second refusal is held back until %s', async (end) => {
  const pauses: (() => void)[] = []
  const after: Clock['after'] = (delayMs, callback) => {
    if (delayMs !== 1_000) return testClock.after(delayMs, callback)
    pauses.push(callback)
    return { cancel: () => {} }
  }
  const served = await serveFake({}, { ...testClock, now: () => 0, after })
  try {
    served.node.isOverloaded = (keys) => String(keys).endsWith('a')
    expect(await served.get('/v1/kv/a')).toMatchObject({ status: 429, headers: { 'retry-after': '1' } })
    // A proxy may send another client's request on the same connection.
    expect((await served.get('/v1/kv/b')).status).toBe(404)
    let answered = 0
    const again = served.get('/v1/kv/a').finally(() => answered++)
    await vi.waitUntil(() => pauses.length > 0, 30_000)
    expect((await served.get('/v1/kv/b')).status).toBe(404)
    expect([answered, pauses.length]).toEqual([0, 1])
    if (end === 'the server closes') await served.server.close(60_000)
    else pauses[0]!()
    expect((await again).status).toBe(429)
  } finally {
    await served.close()
  }
})
