// What proxies and other people's HTTP clients send, and what they need in an answer.
import { afterEach, beforeEach, expect, it } from 'vitest'
import { RawConnection, serveFake, type TestServer } from './testing/http-client.js'

let served: TestServer
beforeEach(async () => {
  served = await serveFake()
})
afterEach(() => served.close())

it('forbids caches to keep any answer, on the fast path and off it', async () => {
  const requests = [
    ...['GET /v1/kv/a', 'PUT /v1/kv/a', 'GET /v1/kv/a', 'DELETE /v1/kv/a'],
    // A POST moves the connection off the fast path.
    ...['POST /v1/kv/a?add=1', 'GET /v1/kv/a', 'HEAD /v1/kv/a', 'DELETE /v1/kv/a', 'GET /v1/kv/a'],
    ...['/v1/kv', '/v1/count', '/readyz', '/stopz', '/metrics', '/v1/whoami', '/nowhere'].map((path) => `GET ${path}`),
  ]
  for (const request of requests) {
    const [method, path] = request.split(' ') as [string, string]
    const { headers } = await served.send({ method, path })
    expect(headers['cache-control'], request).toBe('no-store')
  }
})

it.each([
  ['POST /v1/kv/a?add=1', '0\r\n\r\n', 200],
  ['POST /v1/kv/a?add=1', '1\r\n5\r\n0\r\n\r\n', 400],
  ['POST /v1/kv/a?add=1', '0\r\nIf-Match: "1"\r\n\r\n', 400],
  ['GET /v1/kv', '0\r\n\r\n', 200],
  ['GET /v1/kv', '1\r\n5\r\n0\r\n\r\n', 400],
  ['GET /v1/kv', '0\r\nIf-Match: "1"\r\n\r\n', 400],
])('answers %s with the chunks %j with %d', async (request, chunks, status) => {
  const head = `${request} HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\nConnection: close\r\n`
  const together = await new RawConnection(served.port).write(`${head}\r\n${chunks}`).until(({ closed }) => closed)
  expect(together.statuses).toEqual([status])
  const apart = new RawConnection(served.port).write(`${head}Expect: 100-continue\r\n\r\n`)
  await apart.until(({ statuses }) => statuses.length > 0)
  await apart.write(chunks).until(({ closed }) => closed)
  expect(apart.statuses).toEqual([100, status])
  const { text } = await served.get('/v1/kv/a')
  expect(text).toMatch(request.startsWith('POST') && status === 200 ? /^2$/ : /KEY_NOT_FOUND/)
})

it.each(['kv', 'count', 'watch'])('refuses an empty end at /v1/%s, which elsewhere means no end', async (route) => {
  const answer = await served.get(`/v1/${route}?start=a&end=`)
  expect(answer.json()).toMatchObject({ code: 'BAD_REQUEST', detail: expect.stringContaining('leave it out') })
})
