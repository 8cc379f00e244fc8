import { createServer, type IncomingMessage, type RequestListener, type Server, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { setTimeout as pause } from 'node:timers/promises'
import { afterEach, expect, test } from 'vitest'
import { SteadyLoad } from './steady-load.js'

let server: Server
let load: SteadyLoad
let received = 0
afterEach(() => {
  load?.kill()
  server?.closeAllConnections()
  server?.close()
})

async function open(onRequest: RequestListener, writes: 'put' | 'batch' = 'put') {
  server = createServer((request, response) => {
    received++
    request.resume()
    request.on('end', () => onRequest(request, response))
  })
  await new Promise<void>((done) => server.listen(0, '127.0.0.1', done))
  const addresses = [{ host: '127.0.0.1', port: (server.address() as AddressInfo).port }]
  load = await SteadyLoad.open({ addresses, connections: 2, writes, keys: 100 })
}

function untilMoreRequests(count: number) {
  const total = received + count
  return expect.poll(() => received, { timeout: 20_000 }).toBeGreaterThanOrEqual(total)
}

const written = (response: ServerResponse) => response.writeHead(204, { etag: '"1"' }).end()

test('latency counts from the time a write was due', async () => {
  const stalled: ServerResponse[] = []
  let answer = (response: ServerResponse): unknown => stalled.push(response)
  await open((_request, response) => answer(response))
  load.begin('stall', 200)
  await expect.poll(() => stalled.length).toBe(2)
  await pause(600)
  // End the phase first, or the fast writes after the stall would lower its median.
  load.begin('after', 200)
  answer = written
  for (const response of stalled) written(response)
  const { writes, p50Ms, maxMs, failures } = (await load.finish()).get('stall')!
  expect(failures).toEqual({})
  expect(writes).toBeGreaterThanOrEqual(115)
  // Only two writes were actually sent during the stall.
  expect(p50Ms).toBeGreaterThan(200)
  expect(maxMs).toBeGreaterThan(500)
})

test('writes belong to the phase in which they were due, and keep its rate', async () => {
  await open((_request, response) => written(response))
  load.begin('slow', 100)
  await untilMoreRequests(20)
  load.begin('fast', 400)
  await untilMoreRequests(100)
  load.begin('closed')
  await untilMoreRequests(500)
  const figures = await load.finish()
  expect([...figures.keys()]).toEqual(['slow', 'fast', 'closed'])
  for (const [phase, perSec] of Object.entries({ slow: 100, fast: 400 })) {
    const { writes, seconds } = figures.get(phase)!
    expect(Math.abs(writes - seconds * perSec)).toBeLessThanOrEqual(2)
  }
})

test('a backlog is sent in the next phase but counts for the phase that stalled', async () => {
  const stalled: ServerResponse[] = []
  let answer = (response: ServerResponse): unknown => stalled.push(response)
  await open((_request, response) => answer(response))
  load.begin('stall', 100)
  await pause(300)
  load.begin('after', 400)
  await pause(300)
  answer = written
  for (const response of stalled) written(response)
  await untilMoreRequests(50)
  const figures = await load.finish()
  for (const [phase, perSec] of Object.entries({ stall: 100, after: 400 })) {
    const { writes, seconds, failures } = figures.get(phase)!
    expect(failures).toEqual({})
    expect(Math.abs(writes - seconds * perSec)).toBeLessThanOrEqual(2)
  }
})

test('refusals and broken connections count as failures, and the load continues', async () => {
  let count = 0
  await open((request, response) => {
    count++
    if (count === 3) response.writeHead(503, { 'content-length': 7, 'retry-after': '1' }).end('refused')
    else if (count === 4) response.writeHead(429, { 'content-length': 7 }).end('refused')
    else if (count === 5) request.socket.destroy()
    else written(response)
  })
  load.begin('bad', 200)
  await untilMoreRequests(20)
  load.begin('good', 200)
  await untilMoreRequests(20)
  const figures = await load.finish()
  expect(figures.get('bad')!.failures).toEqual({ 503: 1, '429 without Retry-After': 1, broken: 1 })
  expect(figures.get('good')!.failures).toEqual({})
})

test('sends well-formed requests', async () => {
  const seen: IncomingMessage[] = []
  await open((request, response) => {
    seen.push(request)
    written(response)
  })
  load.begin('one', 100)
  await untilMoreRequests(3)
  await load.finish()
  expect(seen[0]!.method).toBe('PUT')
  expect(seen[0]!.url).toMatch(/^\/v1\/kv\/[0-9a-z]{32}$/)
  expect(seen[0]!.headers['content-length']).toBe('256')
  expect(seen[0]!.headers.host).toBe(`127.0.0.1:${(server.address() as AddressInfo).port}`)
})

test('a batch counts for the goodput of the phase in which it succeeds', async () => {
  await open((request, response) => {
    response.writeHead(request.url === '/v1/batch' ? 200 : 404, { 'content-length': 2 }).end('{}')
  }, 'batch')
  load.begin('one')
  await untilMoreRequests(10)
  const { writes, timely, failures } = (await load.finish()).get('one')!
  expect(failures).toEqual({})
  // Each connection has a batch in flight when the phase ends.
  expect(timely).toBe(writes - 2)
})
