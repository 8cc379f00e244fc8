import { afterAll, beforeAll, beforeEach, expect, it } from 'vitest'
import { RawConnection, serveFake, type TestServer } from '../testing/http-client.js'

let served: TestServer
beforeAll(async () => {
  served = await serveFake()
})
afterAll(() => served.close())
beforeEach(() => {
  served.node.guards.length = 0
})

const send = (method: string, query: string, headers: Record<string, string> = {}) =>
  served.send({ method, path: `/v1/kv/a${query}`, headers, ...(method === 'PUT' && { body: 'v' }) })

it('a PUT passes on ttlMs, with or without conditions', async () => {
  expect((await send('PUT', '?ttlMs=1500')).status).toBe(204)
  const etag = (await send('PUT', '')).headers.etag!
  expect((await send('PUT', '?ttlMs=1&timeoutMs=900', { 'if-match': etag })).status).toBe(204)
  expect(served.node.guards).toEqual([{ ttlMs: 1500 }, undefined, { ttlMs: 1, ifVersion: Number(etag.slice(1, -1)) }])
})

it('an Idempotency-Key cannot be reused with a different ttlMs', async () => {
  const once = { 'idempotency-key': 'ttl' }
  const statuses = []
  for (const query of ['?ttlMs=5', '?ttlMs=5', '?ttlMs=6', '']) statuses.push((await send('PUT', query, once)).status)
  expect(statuses).toEqual([204, 204, 422, 422])
})

it.each([
  ['PUT', '?ttlMs=0'],
  ['PUT', '?ttlMs=-1'],
  ['PUT', '?ttlMs=1.5'],
  ['PUT', '?ttlMs='],
  ['PUT', '?ttlMs=3153600000001'],
  ['PUT', '?ttlMs=5&expiresAt=5'],
  ['GET', '?ttlMs=5'],
  ['DELETE', '?ttlMs=5'],
])('%s %s is refused, and nothing is written', async (method, query) => {
  const answer = await send(method, query)
  expect(answer.json()).toMatchObject({ status: 400, code: 'BAD_REQUEST' })
  expect(answer.json().detail).toContain('ttlMs')
  expect(served.node.guards).toEqual([])
})

it('each put in a batch can have its own ttlMs', async () => {
  const batch = (ops: object[]) => served.send({ method: 'POST', path: '/v1/batch', body: JSON.stringify({ ops }) })
  const put = { op: 'put', key: 'a', value: 'v' }
  expect(
    (
      await batch([
        { ...put, ttlMs: 5 },
        { ...put, key: 'b' },
      ])
    ).status,
  ).toBe(200)
  for (const ttlMs of [0, '5', 1.5]) expect((await batch([{ ...put, ttlMs }])).status).toBe(400)
  expect((await batch([{ op: 'del', key: 'a', ttlMs: 5 }])).status).toBe(400)
})

it('gets and scans report an expiry, rounded up to milliseconds', async () => {
  served.node.data.set('default\x00lease', { version: 1, value: new Uint8Array(100_000), expiresAt: 7_001 })
  // Only the first request takes the fast path.
  const connection = new RawConnection(served.port).write('GET /v1/kv/lease HTTP/1.1\r\nHost: a\r\n\r\n')
  await connection.until(({ received }) => received.includes('\r\n\r\n'))
  expect(connection.received).toContain('\r\nExpires-At: 8\r\n')
  expect((await served.send({ method: 'HEAD', path: '/v1/kv/lease' })).headers['expires-at']).toBe('8')
  expect((await served.get('/v1/kv?prefix=lease')).json()).toMatchObject({ entries: [{ expiresAt: 8 }] })
  const line = await served.send({ path: '/v1/kv?prefix=lease', headers: { accept: 'application/x-ndjson' } })
  expect(line.json()).toMatchObject({ expiresAt: 8 })
})

it.each([
  ['PUT', '/v1/kv/a?expiresAt=1893456000', 'v'],
  ['POST', '/v1/batch', '{"ops":[{"op":"put","key":"a","value":"v","expiresAt":1893456000}]}'],
  ['PUT', '/v1/admin/settings', '{"rebalancePausedUntilMs":1893456000}'],
  ['GET', '/v1/admin/metrics?sinceMs=1893456000', undefined],
])('%s %s refuses a time in seconds', async (method, path, body) => {
  const answer = await served.send({ method, path, ...(body !== undefined && { body }) })
  expect(answer.json()).toMatchObject({ status: 400, detail: expect.stringContaining('looks like seconds') })
  expect(served.node.guards).toEqual([])
})
