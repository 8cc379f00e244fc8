import { Buffer } from 'node:buffer'
import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import type { IncomingMessage } from 'node:http'
import { afterEach, expect, it, vi } from 'vitest'
import { RawConnection, serveFake, type TestServer, testClock } from './testing/http-client.js'

let served: TestServer
const connections: RawConnection[] = []
afterEach(async () => {
  for (const connection of connections.splice(0)) connection.destroy()
  await served.close()
})

function send(bytes: string): RawConnection {
  const connection = new RawConnection(served.port).write(bytes)
  connections.push(connection)
  return connection
}

const head = (line: string, ...headers: string[]) =>
  `${[`${line} HTTP/1.1`, 'Host: x', ...headers].join('\r\n')}\r\n\r\n`
const until = (condition: () => boolean) => vi.waitUntil(condition, { timeout: 30_000, interval: 1 })
const CHUNKED = 'Transfer-Encoding: chunked'

async function statusOf(connection: RawConnection): Promise<number> {
  await until(() => connection.closed || connection.received !== '')
  return Number(connection.received.split(' ')[1])
}

it.each([1, 2, 3])('pipelined requests run one at a time if %i bytes of a head come late', async (late) => {
  served = await serveFake()
  served.node.holding = true
  const get = head('HEAD /v1/kv/a')
  const connection = send(head('GET /livez') + get.slice(0, -late))
  await served.get('/livez')
  connection.write(get.slice(-late) + get.repeat(50))
  await until(() => served.node.held.length > 0)
  expect(served.node.held).toHaveLength(1)
})

it.each([
  'GET /v1/kv/a HTTP/1.1\nHost: x\n\n',
  'GET /v1/kv/a HTTP/1.1\r\nHost: x\r\n\n',
  'GET /v1/kv/a HTTP/1.1\r\nHost: x\r\n\r',
  head('GET /v1/kv/a', 'Connection: upgrade', 'Upgrade: x', 'Content-Length: 2000'),
])('unusual framing does not start pipelined requests at once: %j', async (request) => {
  served = await serveFake()
  served.node.holding = true
  const connection = send(request.repeat(50))
  await until(() => served.node.held.length > 0 || connection.closed)
  expect(served.node.held.length).toBeLessThan(2)
})

it('no request runs after an unknown expectation has closed the connection', async () => {
  served = await serveFake()
  await send(head('GET /livez', 'Expect: miracles') + head('DELETE /v1/kv/a')).until(({ closed }) => closed)
  expect(served.node.guards).toEqual([])
})

it('a DELETE with a condition in a trailer is refused', async () => {
  served = await serveFake()
  expect(await statusOf(send(`${head('DELETE /v1/kv/a', CHUNKED)}0\r\nIf-Match: "7"\r\n\r\n`))).toBe(400)
  expect(served.node.guards).toEqual([])
})

it('endless empty lines cannot use up the memory budget', async () => {
  served = await serveFake({ headBytesMax: 1_000 })
  expect(await statusOf(send('\r\n'.repeat(2_000) + head('GET /livez')))).toBe(400)
})

it('large headers count against the budget until their request is answered', async () => {
  served = await serveFake({ budgetBytes: 45_000 })
  served.node.holding = true
  const padding = `X: ${'x'.repeat(20_000)}`
  const first = send(head('GET /v1/kv/a', padding))
  await until(() => served.node.held.length > 0)
  expect(await statusOf(send(head('GET /livez', padding)))).toBe(429)
  served.node.held.pop()!()
  expect(await statusOf(first)).toBe(404)
  expect(await statusOf(send(head('GET /livez', padding)))).toBe(200)
})

it('the body of a GET is not buffered while it waits for its answer', async () => {
  served = await serveFake()
  served.node.holding = true
  let request: IncomingMessage | undefined
  const onStart = (message: unknown): void => {
    request = (message as { request: IncomingMessage }).request
  }
  subscribe('http.server.request.start', onStart)
  send(`${head('GET /v1/kv/a', CHUNKED)}${'1\r\nx\r\n'.repeat(1_000)}0\r\n\r\n`)
  await until(() => request?.complete === true)
  unsubscribe('http.server.request.start', onStart)
  expect(request?.readableLength).toBe(0)
})

it('tiny chunks are parsed in time slices', async () => {
  let nowMs = 0
  const slicer: (() => void)[] = []
  served = await serveFake({}, { ...testClock, now: () => 10 * nowMs++, defer: (next) => void slicer.push(next) })
  const connection = send(`${head('PUT /v1/kv/a', CHUNKED)}${'1\r\nx\r\n'.repeat(60_000)}0\r\n\r\n`).end()
  for (let i = 0; i < 10; i++) await served.get('/livez')
  expect(connection.received).toBe('')
  await until(() => {
    slicer.shift()?.()
    return connection.closed
  })
  expect(await statusOf(connection)).toBe(204)
  expect(served.node.data.get('default\0a')?.value).toHaveLength(60_000)
})

it('unfinished heads do not lock out new connections', async () => {
  served = await serveFake({ connectionsMax: 1 })
  await statusOf(send(`${head('GET /livez')}G`))
  expect(await statusOf(send(head('GET /livez')))).toBe(200)
})

it('a batch operation with too many members is refused before it is parsed', async () => {
  served = await serveFake()
  const answer = await served.send({ method: 'POST', path: '/v1/batch', body: `{"ops":[[${'{},'.repeat(1_000)}{}]]}` })
  expect(answer.json()).toMatchObject({ status: 400, detail: 'an operation has too many members' })
})

it.each(['application/json', 'application/x-ndjson'])('a scan escapes a large value in chunks: %s', async (accept) => {
  served = await serveFake()
  const value = '\0'.repeat(200_000) + '"😀'.repeat(20_000)
  served.node.data.set('default\0a', { version: 1, value: Buffer.from(value) })
  const { text } = await served.send({ path: '/v1/kv', headers: { accept } })
  expect(text.includes(JSON.stringify({ key: 'a', value, version: 1 }))).toBe(true)
  const { received } = await send(head('GET /v1/kv', `Accept: ${accept}`))
    .end()
    .until(({ closed }) => closed)
  expect(Math.max(...received.split('\r\n').map((chunk) => chunk.length))).toBeLessThan(256 * 1024)
})
