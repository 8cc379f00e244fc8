import { Buffer } from 'node:buffer'
import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import type { IncomingMessage } from 'node:http'
import { afterEach, expect, it, vi } from 'vitest'
import { AllowedHosts } from '../access/cross-site.js'
import { SerialHttpConnections } from '../connections/serial-http-connection.js'
import { PIPELINE_DEPTH_MAX, PIPELINED_OPERATIONS_MAX } from '../limits.js'
import { AcceptStarvationGuard } from '../load/accept-starvation-guard.js'
import { RawConnection, serveFake, type TestLimits, type TestServer, testClock } from '../testing/http-client.js'
import { readPlainRequest } from './plain-request.js'

let served: TestServer
let connection: RawConnection
afterEach(async () => {
  vi.restoreAllMocks()
  connection.destroy()
  await served.server.close(0)
})

const get = (key: string) => `GET /v1/kv/${key} HTTP/1.1\r\nHost: x\r\n\r\n`
const put = (key: string) => `PUT /v1/kv/${key} HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\n\r\nv`
const answered = (count: number) => connection.until(({ statuses }) => statuses.length === count)
const store = (key: string, value: Uint8Array) => served.node.data.set(`default\0${key}`, { version: 1, value })
const heldBytes = async () =>
  Number(/^cordillera_memory_held_bytes{pool="http"} (\d+)/m.exec((await served.get('/metrics')).text)![1])

/** Opens a connection that has earned the full depth. The node then holds its answers back. */
async function start(limits: TestLimits = {}): Promise<void> {
  // No timer fires, except that of `close(0)`.
  served = await serveFake(limits, { ...testClock, after: (ms, callback) => testClock.after(ms && 600_000, callback) })
  connection = new RawConnection(served.port).write(get('none').repeat(PIPELINE_DEPTH_MAX))
  await answered(PIPELINE_DEPTH_MAX)
  connection.received = ''
  served.node.holding = true
}

/** Takes the callbacks of the requests that run together. */
async function takeRunning(): Promise<(() => void)[]> {
  await vi.waitUntil(() => served.node.held.length > 0, { timeout: 30_000, interval: 1 })
  await served.get('/livez')
  return served.node.held.splice(0)
}

it.each([
  ['different keys', put('a') + get('b') + put('c'), [3]],
  ['reads of one key', get('a').repeat(100), [64, 36]],
  ['a write between reads of its key', get('a') + put('%61') + get('a?keyspace=default'), [1, 1, 1]],
  ['puts of one key with another in between', put('a') + put('b') + put('a'), [2, 1]],
  ['a request for node:http', `${put('a')}HEAD /v1/kv/b HTTP/1.1\r\nHost: x\r\n\r\n`, [1, 1]],
])('runs pipelined requests together unless they depend on each other: %s', async (_, requests, groups) => {
  await start()
  connection.write(requests)
  for (const size of groups) {
    const running = await takeRunning()
    expect(running).toHaveLength(size)
    for (const answer of running) answer()
  }
})

it('chains only the puts of one key that start together', async () => {
  await start()
  const puts = vi.spyOn(served.node.router, 'put')
  connection.write(put('b') + put('a').repeat(3))
  await takeRunning()
  connection.write(put('a'))
  await served.get('/livez')
  expect(puts.mock.calls.map((call) => call[4]?.isChained)).toEqual([false, false, true, true])
})

it('runs one request at a time on a crowded node', async () => {
  await start()
  served.node.load.operationsWaiting = PIPELINED_OPERATIONS_MAX
  connection.write(get('a') + get('b'))
  expect(await takeRunning()).toHaveLength(1)
})

it('keeps pipelining while the crowd waits for a lost range', async () => {
  await start()
  served.node.load.operationsWaiting = served.node.load.operationsLeaderless = PIPELINED_OPERATIONS_MAX
  connection.write(get('a') + get('b'))
  expect(await takeRunning()).toHaveLength(2)
})

it('answers all running requests in order before the server closes', async () => {
  await start()
  store('c', Buffer.from('v'))
  connection.write(put('a') + get('b') + get('c'))
  const running = await takeRunning()
  const closing = served.server.close(60_000)
  for (const answer of running.reverse()) answer()
  await connection.until(({ closed }) => closed)
  await closing
  expect(connection.statuses).toEqual([204, 404, 200])
  expect(connection.received.match(/(?<=Connection: ).*/g)).toEqual(['keep-alive', 'keep-alive', 'close'])
})

it('closes without waiting for a client that left pipelined requests behind', async () => {
  await start()
  connection.write(put('a') + get('a'))
  const [answer] = await takeRunning()
  const closing = served.server.close(60_000)
  testClock.defer(answer!)
  expect((await connection.until(({ closed }) => closed)).statuses).toEqual([204])
  await closing
})

it('answers a request that waited for new connections, even if the server closes', async () => {
  await start()
  served.node.holding = false
  const tryHold = vi.spyOn(AcceptStarvationGuard.prototype, 'tryHold').mockReturnValueOnce(true)
  connection.write(put('a'))
  const [held] = await vi.waitUntil(() => tryHold.mock.calls[0], 30_000)
  const closing = served.server.close(60_000)
  expect(served.node.data.size).toBe(0)
  held.resume()
  expect((await connection.until(({ closed }) => closed)).statuses).toEqual([204])
  await closing
})

it('holds one large value for a client that pipelines and does not read', async () => {
  await start()
  store('a', new Uint8Array(12 << 20))
  connection.write(get('a').repeat(100_000)).pause()
  for (const answer of await takeRunning()) {
    answer()
    expect(await heldBytes()).toBeLessThan(13 << 20)
  }
  expect(served.node.held).toEqual([])
})

it.each([10_000, 40_000])(
  'serves pipelined values of %i bytes that do not fit in the budget together',
  async (bytes) => {
    await start({ budgetBytes: 160_000 })
    store('a', new Uint8Array(bytes))
    served.node.holding = false
    connection.write(get('a').repeat(40))
    expect(new Set((await answered(40)).statuses)).toEqual(new Set([200]))
    await expect.poll(heldBytes, { timeout: 30_000 }).toBe(0)
  },
)

it('keeps a connection whose requests arrive in chunks', async () => {
  await start()
  served.node.holding = false
  await served.get('/livez')
  const handOver = vi.spyOn(SerialHttpConnections.prototype, 'accept')
  for (const chunk of put('a')
    .repeat(3)
    .match(/.{1,19}/gs)!) {
    connection.write(chunk)
    await served.get('/livez')
  }
  connection.write(get('a').repeat(4_000))
  await answered(4_003)
  expect(handOver).not.toHaveBeenCalled()
})

it('ignores no header that the other path reads', async () => {
  await start()
  served.node.holding = false
  const names = new Set<string>()
  const onStart = (message: unknown): void => {
    const { request } = message as { request: IncomingMessage }
    request.headers = new Proxy(request.headers, { get: (headers, name: string) => names.add(name) && headers[name] })
  }
  subscribe('http.server.request.start', onStart)
  await served.send({ method: 'HEAD', path: '/v1/kv/a' })
  for (const method of ['PUT', 'GET', 'DELETE']) await served.send({ method, path: '/v1/kv/a' })
  unsubscribe('http.server.request.start', onStart)
  expect(names).toContain('idempotency-key')
  for (const name of names) {
    const request = Buffer.from(`GET /v1/kv/a HTTP/1.1\r\nHost: x\r\n${name}: 1\r\n${name}: 2\r\n\r\n`)
    expect(readPlainRequest(request, 0, undefined, new AllowedHosts()), name).toBeUndefined()
  }
})
