import { Buffer } from 'node:buffer'
import { CordilleraError, sleep } from '@cordillera/base'
import { hashedKey, keyspacePrefix } from '@cordillera/ranges'
import type { WatchItem, WatchPlan } from '@cordillera/router'
import { afterEach, expect, it, vi } from 'vitest'
import { WatchItemEncoder } from '../services/watch-item-encoder.js'
import { WatchStreamRegistry } from '../services/watch-stream-registry.js'
import { RawConnection, serveFake, type TestLimits, type TestServer, testClock } from '../testing/http-client.js'

const SSE = { accept: 'text/event-stream' }
const PREFIX = keyspacePrefix('default')
const put = (key: string, value = 'v') => ({ type: 'put' as const, key: PREFIX + key, value: Buffer.from(value) })
let served: TestServer
afterEach(() => served.close())

/** `produce` returns the nth item of a watch, `wait` to block, or undefined to close the watch. */
async function serve(produce: (n: number) => WatchItem | 'wait' | undefined, limits: TestLimits = {}) {
  served = await serveFake(limits)
  const watches: { plan: WatchPlan; asked: number; isClosed: boolean }[] = []
  served.node.openWatch = (plan) => {
    const state = { plan, asked: 0, isClosed: false }
    watches.push(state)
    let wake = (_: undefined): void => {}
    return {
      started: plan.since === 1 ? Promise.reject(new CordilleraError('COMPACTED')) : Promise.resolve(5),
      next: async () => {
        const item = state.isClosed ? undefined : produce(state.asked++)
        if (item !== 'wait') return item && [item]
        return new Promise<undefined>((resolve) => {
          wake = resolve
        })
      },
      close: () => {
        state.isClosed = true
        wake(undefined)
      },
    }
  }
  return watches
}

const connect = () => new RawConnection(served.port).write('GET /v1/watch HTTP/1.1\r\nHost: localhost\r\n\r\n')

it('sends the starting version, the items, and where to resume', async () => {
  const large = 'é'.repeat(100_000)
  await serve((n) => [{ version: 7, events: [put('a', large), put('\xff'), { ...put('b'), type: 'del' as const }] }][n])
  const lines = (await served.get('/v1/watch')).text.trimEnd().split('\n')
  expect(lines.map((line) => JSON.parse(line))).toEqual([
    { version: 5, events: [] },
    {
      version: 7,
      events: [
        { type: 'put', key: 'a', value: large },
        { type: 'put', key: '_w', value: 'dg', encoding: 'base64url' },
        { type: 'del', key: 'b' },
      ],
    },
    { error: expect.objectContaining({ code: 'UNAVAILABLE', details: { version: 7 } }) },
  ])
})

it('gives an EventSource no position in the middle of the existing entries', async () => {
  const items: WatchItem[] = [
    { version: 4, events: [] },
    { version: 9, reset: true, more: true, events: [put('a')] },
  ]
  const watches = await serve((n) => items[n])
  const { text } = await served.send({
    path: '/v1/watch?initial=true&since=2',
    headers: { ...SSE, 'last-event-id': '3' },
  })
  expect(watches[0]!.plan.since).toBe(3)
  expect(text).toMatch(/^event: progress\nid: 4\ndata: .*\n\nevent: change\nid: 0\ndata: .*\n\nevent: end\nid: 0\n/)
  expect(text).toContain('"details":{}')
  const fresh = await served.send({ path: '/v1/watch?initial=true', headers: SSE })
  expect(fresh.text.match(/^id: .*/gm)).toEqual(['id: 4', 'id: ', 'id: '])
})

it('refuses with a status, unless an EventSource should try again', async () => {
  await serve(() => 'wait')
  for (const query of ['key=a&prefix=a', 'start=b&end=a', 'since=-1', 'since=', 'limit=1', 'key=', 'progressMs=0']) {
    expect((await served.get(`/v1/watch?${query}`)).status, query).toBe(400)
  }
  expect((await served.send({ path: '/v1/watch?since=1', headers: SSE })).status).toBe(410)
  expect((await served.send({ path: '/v1/watch', method: 'HEAD' })).status).toBe(200)
  served.server.requestGate.fail('broken')
  expect((await served.get('/v1/watch')).status).toBe(503)
  const refused = await served.send({ path: '/v1/watch', headers: { ...SSE, 'last-event-id': '3' } })
  expect(refused.text).toMatch(/^event: end\nid: 3\n.*\n.*UNAVAILABLE/)
})

it('watches all buckets of a hashed keyspace, but only one for a key', async () => {
  const watches = await serve(() => undefined)
  for (const name of ['prefix', 'key']) await served.get(`/v1/watch?keyspace=s&hashed=true&${name}=a`)
  expect(watches[0]!.plan.prefixes).toHaveLength(16)
  expect(watches[1]!.plan.prefixes.map((prefix) => `${prefix}a`)).toEqual([hashedKey(keyspacePrefix('s', true), 'a')])
})

it('outlives the timeouts, never counts as a slow request, and ends when the server closes', async () => {
  await serve(() => 'wait', {
    headTimeoutMs: 200,
    stalledMs: 200,
    keepAliveMs: 200,
    sweepMs: 20,
  })
  const connection = await connect().until(({ received }) => received.includes('"events"'))
  await sleep(testClock, 500)
  await served.server.close(600_000)
  expect((await connection.until(({ closed }) => closed)).received).toContain('the node is stopping')
  expect(served.server.metrics.requests.totals()).toMatchObject({ reads: 0, errors: 0 })
})

it('leaves connections for other requests, and closes the watch of a client that has left', async () => {
  const watches = await serve(() => 'wait', { connectionsMax: 4 })
  const connections = [connect(), connect(), connect()]
  await vi.waitUntil(() => watches.length === 3, 30_000)
  expect((await served.get('/v1/watch')).status).toBe(429)
  for (const connection of connections) connection.destroy()
  await vi.waitUntil(() => watches.every(({ isClosed }) => isClosed), 30_000)
})

it('stops reading for stalled clients, limits their memory, and does not wait for them', async () => {
  // An item is larger than what the kernel buffers for a client that does not read.
  const item = (version: number) => ({ version, events: [put('a', 'x'.repeat(16 << 20))] })
  const watches = await serve(item, { budgetBytes: 60 << 20 })
  const connections = [connect(), connect(), connect()]
  for (const connection of connections) connection.pause()
  await vi.waitUntil(() => watches.some(({ isClosed }) => isClosed), 30_000)
  expect(watches.filter(({ isClosed }) => isClosed)).toHaveLength(1)
  expect(watches.map(({ asked }) => asked)).toEqual([1, 1, 1])
  await served.server.close(600_000)
  for (const connection of connections) connection.destroy()
})

it('tells a client where to resume if there is no memory for its events', async () => {
  const item = (version: number) => ({ version: 6 + version, events: [put('a', 'x'.repeat(16 << 20))] })
  const watches = await serve(item, { budgetBytes: 1 << 20 })
  const deaf = connect()
  deaf.pause()
  await vi.waitUntil(() => watches[0]?.asked === 1, 30_000)
  const lines = (await served.get('/v1/watch')).text.trimEnd().split('\n')
  deaf.destroy()
  expect(lines.map((line) => JSON.parse(line))).toMatchObject([
    { version: 5, events: [] },
    { error: { code: 'OVERLOADED', details: { version: 5 } } },
  ])
})

it('takes a turn for each page of existing entries, and releases each page once it is sent', async () => {
  const items: WatchItem[] = [
    { version: 5, reset: true, more: true, events: [put('a')] },
    { version: 5, events: [put('b')] },
    { version: 6, events: [put('c')] },
  ]
  const list = vi.spyOn(WatchStreamRegistry.prototype, 'list')
  const release = vi.spyOn(WatchStreamRegistry.prototype, 'release')
  let releasedAtEnd = 0
  await serve((n) => {
    releasedAtEnd = release.mock.calls.length
    return items[n]
  })
  await served.get('/v1/watch?initial=true')
  const turns = list.mock.calls.length
  vi.restoreAllMocks()
  expect(turns).toBe(2)
  expect(releasedAtEnd).toBeGreaterThanOrEqual(items.length)
})

it('encodes an item once per format', async () => {
  await serve(() => undefined)
  const encoder = new WatchItemEncoder()
  const items = [{ version: 1, events: [put('a')] }]
  const format = { isEventStream: false, restartId: '', values: true, prefixLength: PREFIX.length }
  const encode = (encoding: 'text' | 'hex') => [...encoder.chunksOf(items, { encoding, ...format })][0]
  expect(encode('text')).toBe(encode('text'))
  expect(String(encode('hex'))).toContain('"key":"61"')
})

it('passes maxStalenessMs on for reads only', async () => {
  await serve(() => undefined)
  const path = '/v1/kv/a?maxStalenessMs='
  for (const bound of [0, 70]) expect((await served.get(path + bound)).status).toBe(404)
  expect(served.node.staleBounds).toEqual([70])
  expect((await served.get(`${path}-1`)).status).toBe(400)
  expect((await served.send({ method: 'DELETE', path: `${path}1` })).status).toBe(400)
})
