import { Socket } from 'node:net'
import { sleep, WRITE_BYTES_MAX } from '@cordillera/base'
import { afterEach, describe, expect, it, vi } from 'vitest'
import {
  RawConnection,
  type SendOptions,
  serveFake,
  type TestLimits,
  type TestServer,
  testClock,
} from '../testing/http-client.js'

const VALUE = '0123456'.repeat(50_000)
const BATCH = JSON.stringify({ ops: [{ op: 'put', key: 'a', value: VALUE }] })
const REQUESTS: Record<string, SendOptions> = {
  get: { path: '/v1/kv/a' },
  'conditional get': { path: '/v1/kv/a', headers: { 'if-none-match': '"99"' } },
  put: { method: 'PUT', path: '/v1/kv/a', body: VALUE },
  'chunked put': { method: 'PUT', path: '/v1/kv/a', body: VALUE, headers: { 'transfer-encoding': 'chunked' } },
  batch: { method: 'POST', path: '/v1/batch', body: BATCH },
  'get-many': { method: 'POST', path: '/v1/get-many', body: '{"keys":["a","a"]}' },
  scan: { path: '/v1/kv' },
  'streamed scan': { path: '/v1/kv', headers: { accept: 'application/x-ndjson' } },
}

let served: TestServer
afterEach(() => {
  vi.restoreAllMocks()
  return served.close()
})

async function start(limits: TestLimits = {}): Promise<void> {
  served = await serveFake({ budgetBytes: 48 << 20, ...limits })
  served.node.data.set('default\0a', { version: 1, value: Buffer.from(VALUE) })
}

function fillQuota() {
  const others = served.budget.pool('http').open(undefined)
  others.charge(32 << 20)
  return others
}

const untilWaiting = () => vi.waitUntil(() => served.budget.waitingBytes > 0, { timeout: 30_000, interval: 1 })

describe.each(Object.entries(REQUESTS))('without room, a large %s', (_, request) => {
  it('waits for others to finish, while small requests and the administrator are served', async () => {
    await start()
    const others = fillQuota()
    const waiting = served.send({ ...request, path: `${request.path}?timeoutMs=60000` })
    await untilWaiting()
    expect((await served.send({ method: 'PUT', path: '/v1/kv/b', body: 'v' })).status).toBe(204)
    expect((await served.get('/v1/openapi.json')).status).toBe(200)
    others.close()
    const { status, text } = await waiting
    expect(status).toBeLessThan(300)
    const isWrite = request.body === VALUE || request.body === BATCH
    expect(isWrite ? (await served.get('/v1/kv/a')).text === VALUE : text.includes(VALUE)).toBe(true)
  })

  it('is refused at its deadline', async () => {
    await start()
    const others = fillQuota()
    const answer = await served.send({ ...request, path: `${request.path}?timeoutMs=5` })
    expect([answer.status, answer.json().code, answer.headers['retry-after']]).toEqual([429, 'OVERLOADED', '1'])
    others.close()
  })
})

describe('a slow client', () => {
  const put = (length: number) =>
    `PUT /v1/kv/b?timeoutMs=60000 HTTP/1.1\r\nHost: a\r\nContent-Length: ${length}\r\n\r\n`

  it('may send its body for as long as bytes arrive', async () => {
    await start({ stalledMs: 1_000, headTimeoutMs: 1_000, sweepMs: 10 })
    const connection = new RawConnection(served.port).write(put(80))
    for (let i = 0; i < 80; i++) await sleep(testClock, 20).then(() => connection.write('x'))
    expect((await connection.until(({ received }) => received !== '')).statuses).toEqual([204])
    connection.destroy()
  })

  it('stalls only once its wait for memory is over', async () => {
    await start({ stalledMs: 50 })
    const others = fillQuota()
    const connection = new RawConnection(served.port).write(put(1 << 20))
    await untilWaiting()
    await sleep(testClock, 150)
    expect(connection.received).toBe('')
    others.close()
    expect((await connection.until(({ closed }) => closed)).received).toContain('did not arrive in time')
  })

  it.each(['get', 'conditional get'])('shows its progress, because a %s is written in chunks', async (name) => {
    await start()
    const write = vi.spyOn(Socket.prototype, 'write')
    expect((await served.send(REQUESTS[name]!)).text === VALUE).toBe(true)
    expect(Math.max(...write.mock.calls.map(([bytes]) => bytes.length))).toBe(WRITE_BYTES_MAX)
  })
})
