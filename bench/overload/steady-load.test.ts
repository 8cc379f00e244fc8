import { createServer, type IncomingMessage, type RequestListener, type Server, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { afterEach, expect, test } from 'vitest'
import { Generator } from './generator.ts'
import { SteadyLoad } from './steady-load.ts'

let server: Server
let load: SteadyLoad
let received = 0
afterEach(() => {
  load?.kill()
  server?.closeAllConnections()
  server?.close()
})

async function listen(onRequest: RequestListener) {
  server = createServer((request, response) => {
    received++
    request.resume()
    request.on('end', () => onRequest(request, response))
  })
  await new Promise<void>((done) => server.listen(0, '127.0.0.1', done))
  return [{ host: '127.0.0.1', port: (server.address() as AddressInfo).port }]
}

async function open(onRequest: RequestListener, writes: 'put' | 'batch' = 'put') {
  load = await SteadyLoad.open({ addresses: await listen(onRequest), connections: 2, writes, keys: 100 })
}

function untilMoreRequests(count: number) {
  const total = received + count
  return expect.poll(() => received, { timeout: 20_000 }).toBeGreaterThanOrEqual(total)
}

const written = (response: ServerResponse) => response.writeHead(204, { etag: '"1"' }).end()

/** A generator in this process, whose time the test sets. Its server answers only in `finish`. */
async function openStalled() {
  const stalled: ServerResponse[] = []
  let answer = (response: ServerResponse): unknown => stalled.push(response)
  const addresses = await listen((_request, response) => answer(response))
  const clock = { ms: 0, now: () => clock.ms }
  const connected = Promise.withResolvers<void>()
  const generator = new Generator({ addresses, connections: 2, keys: ['a'] }, clock, connected.resolve)
  await connected.promise
  const finish = async () => {
    await expect.poll(() => stalled.length, { timeout: 20_000 }).toBe(2)
    answer = written
    for (const response of stalled) written(response)
    return generator.finish()
  }
  return { clock, generator, finish }
}

test('latency counts from the time a write was due', async () => {
  const { clock, generator, finish } = await openStalled()
  generator.begin({ perSec: 200 })
  clock.ms = 600
  generator.pump()
  const [stall] = await finish()
  expect(stall).toMatchObject({ writes: 120, maxMs: 600 })
  expect(stall!.failures).toEqual({})
  // Only two writes were actually sent during the stall.
  expect(stall!.p50Ms).toBeCloseTo(300, -2)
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
  const { clock, generator, finish } = await openStalled()
  generator.begin({ perSec: 100 })
  clock.ms = 300
  generator.begin({ perSec: 400 })
  clock.ms = 600
  expect((await finish()).map(({ writes, seconds, failures }) => ({ writes, seconds, failures }))).toEqual([
    { writes: 30, seconds: 0.3, failures: {} },
    { writes: 120, seconds: 0.3, failures: {} },
  ])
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
