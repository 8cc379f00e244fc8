import { Buffer } from 'node:buffer'
import { getDefaultHighWaterMark } from 'node:stream'
import { afterEach, describe, expect, it, onTestFinished, vi } from 'vitest'
import { AcceptStarvationGuard } from './load/accept-starvation-guard.js'
import { TimeSlicer } from './load/time-slicer.js'
import { RawConnection, serveFake, type TestServer } from './testing/http-client.js'

let served: TestServer
const connections: RawConnection[] = []
afterEach(async () => {
  for (const connection of connections.splice(0)) connection.destroy()
  await served.close()
})

async function start(limits = {}): Promise<void> {
  served = await serveFake(limits)
}

function open(): RawConnection {
  const connection = new RawConnection(served.port)
  connections.push(connection)
  return connection
}

const head = (method: string, path: string, ...headers: string[]) =>
  `${[`${method} ${path} HTTP/1.1`, 'Host: x', ...headers].join('\r\n')}\r\n\r\n`

describe('an incomplete or malformed request', () => {
  it.each([
    ['with a declared length', `${head('PUT', '/v1/kv/half', 'Content-Length: 10')}half`],
    ['in chunks', `${head('PUT', '/v1/kv/half', 'Transfer-Encoding: chunked')}4\r\nhalf\r\n`],
  ])('writes nothing when its body stops half-way, %s', async (_, bytes) => {
    await start()
    const connection = await open()
      .write(bytes)
      .end()
      .until((c) => c.closed)
    expect(connection.received).toMatch(/^HTTP\/1\.1 400 /)
    expect(connection.received).toContain('"code":"BAD_REQUEST"')
    const reset = open().write(bytes)
    await served.get('/livez')
    reset.destroy()
    expect((await served.get('/v1/kv/half')).status).toBe(404)
    expect(served.node.data.size).toBe(0)
  })

  it.each([
    ['GET', '/v1/kv/a', 400],
    ['DELETE', '/v1/kv/a', 400],
    ['PATCH', '/v1/kv/a', 405],
    ['GET', '/v1/nothing', 404],
  ])('gets only one answer if its body never comes: %s %s', async (method, path, status) => {
    await start()
    const connection = open().write(head(method, path, 'Transfer-Encoding: chunked'))
    await served.get('/livez')
    await connection.end().until((c) => c.closed)
    expect(connection.statuses).toEqual([status])
  })

  it('starts no operator', async () => {
    await start({ headTimeoutMs: 300, stalledMs: 300, sweepMs: 10 })
    const bytes = `${head('POST', '/v1/admin/nodes/1/drain', 'Content-Length: 10')}{`
    const ended = await open()
      .write(bytes)
      .end()
      .until((c) => c.closed)
    expect(ended.received).toMatch(/^HTTP\/1\.1 400 /)
    const slow = await open()
      .write(bytes)
      .until((c) => c.closed)
    expect(slow.received).toContain('did not arrive in time')
    expect(served.node.placement.requests).toEqual([])
  })

  it('is refused when it takes too long', async () => {
    await start({ headTimeoutMs: 300, stalledMs: 300, sweepMs: 10 })
    const connection = await open()
      .write(`${head('PUT', '/v1/kv/slow', 'Content-Length: 4')}v`)
      .until((c) => c.closed)
    expect(connection.received).toContain('did not arrive in time')
    expect(served.node.data.size).toBe(0)
  })

  it.each([
    ['garbage', '\x16\x03\x01\x02garbage\r\n\r\n'],
    ['no version', 'GET /v1/kv/a\r\n\r\n'],
    ['a bad header', 'GET /v1/kv/a HTTP/1.1\r\nHost x\r\n\r\n'],
    ['two lengths', head('PUT', '/v1/kv/a', 'Content-Length: 1', 'Content-Length: 2')],
    ['length and chunks', head('PUT', '/v1/kv/a', 'Content-Length: 1', 'Transfer-Encoding: chunked')],
    ['a bad chunk', `${head('PUT', '/v1/kv/a', 'Transfer-Encoding: chunked')}zz\r\n`],
    ['no host', 'GET /v1/kv/a HTTP/1.1\r\n\r\n'],
    ['a strange expectation', head('PUT', '/v1/kv/a', 'Content-Length: 1', 'Expect: miracles')],
    ['headers without end', `GET /v1/kv/a HTTP/1.1\r\n${'X-Long: 1234567890\r\n'.repeat(5_000)}`],
  ])('gets 400 and is disconnected: %s', async (_, bytes) => {
    await start()
    const connection = await open()
      .write(bytes)
      .until((c) => c.closed)
    expect(connection.received).toMatch(/^HTTP\/1\.1 400 /)
    expect(connection.received).toContain('Content-Type: application/problem+json')
    expect(connection.received).toContain('"code":"BAD_REQUEST"')
    expect(served.node.data.size).toBe(0)
    expect((await served.get('/livez')).status).toBe(200)
  })

  it.each([
    ['transfer coding', 'Transfer-Encoding: gzip, chunked'],
    ['content coding', 'Transfer-Encoding: chunked\r\nContent-Encoding: gzip'],
  ])('is refused if its %s is unknown', async (what, coding) => {
    await start()
    const connection = open().write(`${head('PUT', '/v1/kv/a', coding)}1\r\nx\r\n0\r\n\r\n`)
    await connection.until((c) => c.received.includes(what))
    expect(connection.received).toMatch(/^HTTP\/1\.1 400 /)
    expect(served.node.data.size).toBe(0)
  })

  it('is refused only after the previous request is answered', async () => {
    await start()
    served.node.holding = true
    const connection = open().write(`${head('GET', '/v1/kv/a')}\x00garbage\r\n\r\n`)
    await until(() => served.node.held.length === 1)
    await served.get('/livez')
    for (const answer of served.node.held.splice(0)) answer()
    await connection.until((c) => c.closed)
    expect(connection.received.match(/HTTP\/1\.1 \d+/g)).toEqual(['HTTP/1.1 404', 'HTTP/1.1 400'])
  })
})

describe.each([
  ['on the fast path', '/v1/kv/a'],
  ['in node:http', '/livez'],
])('a request that waits for new connections %s', (_, firstPath) => {
  it.each([
    ['runs afterwards', false, 204, 1],
    ['does not run if its client has left', true, 429, 0],
  ])('%s', async (_, leaves, status, written) => {
    await start()
    const connection = open().write(head('GET', firstPath))
    await connection.until((c) => c.statuses.length === 1)
    const tryHold = vi.spyOn(AcceptStarvationGuard.prototype, 'tryHold').mockReturnValueOnce(true)
    onTestFinished(() => tryHold.mockRestore())
    connection.write(`${head('PUT', '/v1/kv/a', 'Content-Length: 1')}1`)
    const [held] = await vi.waitUntil(() => tryHold.mock.calls[0], 30_000)
    if (leaves) connection.end()
    await served.get('/livez')
    expect(served.node.data.size).toBe(0)
    held.resume()
    await connection.until((c) => c.statuses.length === 2 && c.closed === leaves)
    expect([connection.statuses[1], served.node.data.size]).toEqual([status, written])
  })
})

it.each([
  { method: 'POST', path: '/v1/batch', body: '{"ops":[{"op":"del","key":"a"}]}' },
  { method: 'GET', path: '/v1/kv', headers: { accept: 'application/x-ndjson' } },
])('a small request does not wait for a time slice: $path', async (request) => {
  await start()
  await served.send({ method: 'PUT', path: '/v1/kv/a', body: 'x' })
  onTestFinished(() => void vi.restoreAllMocks())
  vi.spyOn(TimeSlicer.prototype, 'isOver').mockReturnValue(true)
  const next = vi.spyOn(TimeSlicer.prototype, 'next').mockResolvedValue()
  expect((await served.send(request)).status).toBe(200)
  expect(next).not.toHaveBeenCalled()
})

describe('pipelined requests', () => {
  it('are answered in order', async () => {
    await start()
    await served.send({ method: 'PUT', path: '/v1/kv/there', body: 'x' })
    const bytes = `${head('PUT', '/v1/kv/p', 'Content-Length: 1')}1${head('GET', '/v1/kv/there')}${head('GET', '/v1/kv/q')}`
    const connection = await open()
      .write(bytes)
      .until((c) => c.received.includes('KEY_NOT_FOUND'))
    expect(connection.received.match(/HTTP\/1\.1 \d+/g)).toEqual(['HTTP/1.1 204', 'HTTP/1.1 200', 'HTTP/1.1 404'])
  })
})

describe('a client that closes its sending side', () => {
  it.each([
    head('GET', '/v1/kv/there'),
    head('GET', '/v1/kv/there', 'Sec-Fetch-Site: none'),
    `${head('PUT', '/v1/kv/there', 'Content-Length: 1')}1`,
    head('DELETE', '/v1/kv/there'),
    head('GET', '/v1/kv', 'Accept: application/x-ndjson'),
    `${head('POST', '/v1/batch', 'Content-Length: 40')}{"ops":[{"op":"del","key":"elsewhere"}]}`,
  ])('is answered before the connection closes: %j', async (bytes) => {
    await start()
    await served.send({ method: 'PUT', path: '/v1/kv/there', body: 'x' })
    served.node.holding = true
    const connection = open().write(bytes).end()
    await until(() => served.node.held.length === 1 || connection.received !== '')
    await served.get('/livez')
    for (const answer of served.node.held.splice(0)) answer()
    await connection.until((c) => c.closed)
    expect(connection.received).toMatch(/^HTTP\/1\.1 20/)
  })
})

describe('pipelined requests', () => {
  it('run one at a time in node:http', async () => {
    await start()
    served.node.holding = true
    const connection = open().write(head('HEAD', '/v1/kv/a').repeat(3) + head('DELETE', '/v1/kv/b'))
    for (let answered = 0; answered < 4; answered++) {
      await until(() => served.node.held.length > 0)
      await served.get('/livez')
      expect(served.node.held).toHaveLength(1)
      served.node.held.pop()!()
    }
    await connection.until((c) => c.received.includes('HTTP/1.1 204'))
  })

  it('are distinguished from bodies at any packet boundary', async () => {
    await start()
    const body = head('GET', '/v1/kv/in-a-body')
    const bytes = [
      `${head('PUT', '/v1/kv/a?encoding=hex', `Content-Length: ${body.length}`)}${body}`,
      `${head('PUT', '/v1/kv/b', 'Transfer-Encoding: chunked')}${body.length.toString(16)}\r\n${body}\r\n0\r\n\r\n`,
      head('GET', '/v1/kv/none'),
    ].join('')
    for (const size of [1, 7, 64, bytes.length]) {
      const connection = open()
      for (let at = 0; at < bytes.length; at += size) connection.write(bytes.slice(at, at + size))
      await connection.until((c) => c.received.includes('KEY_NOT_FOUND'))
      expect(connection.received.match(/HTTP\/1\.1 \d+/g)).toEqual(['HTTP/1.1 400', 'HTTP/1.1 204', 'HTTP/1.1 404'])
      expect(Buffer.from(served.node.data.get('default\0b')!.value).toString()).toBe(body)
    }
  })
})

describe('a client that stops reading', () => {
  it.each([
    ['values', head('GET', '/v1/kv/large')],
    ['values, with a condition', head('GET', '/v1/kv/large', 'If-None-Match: "99"')],
    ['pages', head('GET', '/v1/kv')],
  ])('is disconnected, and its memory is released: %s', async (_, request) => {
    await start({ stalledMs: 300 })
    await served.send({ method: 'PUT', path: '/v1/kv/large', body: 'x'.repeat(1 << 20) })
    const connection = open()
    connection.pause()
    while (!connection.closed) {
      connection.write(request)
      await served.get('/livez')
    }
    const metrics = async () => (await served.get('/metrics')).text
    while (!/^cordillera_memory_held_bytes{pool="http"} 0$/m.test(await metrics()));
  })
})

it('releases the memory of values that fit into the buffer of a socket', async () => {
  expect(getDefaultHighWaterMark(false)).toBeGreaterThan(30_000)
  await start({ budgetBytes: 100_000 })
  served.node.data.set('default\0large', { version: 1, value: new Uint8Array(30_000) })
  for (let i = 0; i < 10; i++) expect((await served.get('/v1/kv/large')).status).toBe(200)
})

describe('at the connection limit, the server', () => {
  it('closes an idle connection, preferably an unused one', async () => {
    await start({ connectionsMax: 3 })
    served.node.holding = true
    const busy = open().write(head('GET', '/v1/kv/a'))
    await until(() => served.node.held.length === 1)
    served.node.holding = false
    const used = open().write(head('GET', '/v1/kv/b'))
    await used.until((c) => c.received.includes('404'))
    const idle = Array.from({ length: 20 }, () => open())
    await Promise.all(idle.slice(0, -1).map((connection) => connection.until((c) => c.closed)))
    const last = open().write(head('GET', '/v1/kv/c'))
    await last.until((c) => c.received.includes('404'))
    expect([busy.closed, used.closed]).toEqual([false, false])
    await open()
      .write(head('GET', '/v1/kv/d'))
      .until((c) => c.received.includes('404'))
    expect([busy.closed, used.closed]).toEqual([false, true])
    for (const answer of served.node.held.splice(0)) answer()
    await busy.until((c) => c.received.includes('404'))
  })

  it('refuses a new connection if all others are busy', async () => {
    await start({ connectionsMax: 1 })
    served.node.holding = true
    const busy = open().write(head('GET', '/v1/kv/a'))
    await until(() => served.node.held.length === 1)
    await open().until((c) => c.closed)
    for (const answer of served.node.held.splice(0)) answer()
    await busy.until((c) => c.received.includes('404'))
  })
})

describe('Expect: 100-continue', () => {
  it('is answered before the body is sent', async () => {
    await start()
    const connection = open().write(head('PUT', '/v1/kv/e', 'Content-Length: 2', 'Expect: 100-continue'))
    await connection.until((c) => c.received.includes('HTTP/1.1 100 Continue'))
    expect(served.node.data.size).toBe(0)
    await connection.write('ok').until((c) => c.received.includes('HTTP/1.1 204'))
    expect(Buffer.from(served.node.data.get('default\x00e')!.value).toString()).toBe('ok')
  })

  it('is answered for a command, too', async () => {
    await start()
    const connection = open().write(
      head('POST', '/v1/admin/nodes/1/drain', 'Content-Length: 2', 'Expect: 100-continue'),
    )
    await connection.until((c) => c.received.includes('HTTP/1.1 100 Continue'))
    await connection.write('{}').until((c) => c.received.includes('HTTP/1.1 202'))
  })

  it('is refused at once if the declared body is too large', async () => {
    await start()
    const length = `Content-Length: ${(12 << 20) + 1}`
    const connection = open().write(head('PUT', '/v1/kv/e', length, 'Expect: 100-continue'))
    await connection.until((c) => c.closed)
    expect(connection.received).toMatch(/^HTTP\/1\.1 413 /)
    expect(connection.received).toContain('Connection: close')
  })
})

describe('an unexpected body', () => {
  it.each(['GET', 'DELETE', 'HEAD'])('of a %s is discarded, and the connection stays open', async (method) => {
    await start()
    const body = 'x'.repeat(100_000)
    const connection = open().write(head(method, '/v1/kv/b', `Content-Length: ${body.length}`) + body)
    await connection.write(head('GET', '/livez')).until((c) => c.received.endsWith('ok\n'))
    expect(connection.received.match(/HTTP\/1\.1 \d+/g)).toHaveLength(2)
    expect(served.node.data.size).toBe(0)
  })
})

it('a chunked body that ends when there is no memory left is still answered', async () => {
  await start({ budgetBytes: 110_000 })
  const other = served.budget.pool('http').open(undefined)
  other.charge(110_000)
  const chunk = `${(30_000).toString(16)}\r\n${'x'.repeat(30_000)}\r\n0\r\n\r\n`
  const connection = open().write(`${head('DELETE', '/v1/kv/a', 'Transfer-Encoding: chunked')}${chunk}`)
  await connection.until((c) => c.received.includes('HTTP/1.1 '))
  expect(connection.received).toMatch(/^HTTP\/1\.1 204 /)
  other.close()
})

describe('a page of a scan', () => {
  it('ends early when there is no memory for more of it', async () => {
    await start({ budgetBytes: 4 << 20 })
    const values = ['a', 'b', 'c', 'd', 'e', 'f', 'g'].map((name) => name.repeat(1_000_000))
    for (const value of values) await served.send({ method: 'PUT', path: `/v1/kv/${value[0]}`, body: value })
    const read: string[] = []
    let path = '/v1/kv'
    while (path !== '') {
      const answer = await served.get(path)
      expect(answer.status).toBe(200)
      const { entries, cursor } = answer.json<{ entries: { value: string }[]; cursor?: string }>()
      expect(entries.length).toBeLessThan(5)
      read.push(...entries.map(({ value }) => value))
      path = cursor === undefined ? '' : `/v1/kv?cursor=${cursor}`
    }
    expect(read).toEqual(values)
  })
})

describe('closing', () => {
  it('answers running requests with Connection: close and accepts no more', async () => {
    await start()
    served.node.holding = true
    const busy = open().write(`${head('PUT', '/v1/kv/last', 'Content-Length: 1')}1`)
    await until(() => served.node.held.length === 1)
    const closed = served.server.close(10_000)
    await expect(served.get('/livez')).rejects.toThrow()
    for (const answer of served.node.held.splice(0)) answer()
    await busy.until((c) => c.closed)
    expect(busy.received).toMatch(/^HTTP\/1\.1 204 /)
    expect(busy.received).toContain('Connection: close')
    await closed
  })

  it('does not wait for operators', async () => {
    await start()
    const command = served.send({ method: 'POST', path: '/v1/admin/nodes/1/drain?wait=true&timeoutMs=60000' })
    await until(() => served.node.placement.waitingCount === 1)
    const question = served.get('/v1/admin/operators/1?wait=true&timeoutMs=60000')
    await until(() => served.node.placement.waitingCount === 2)
    await served.server.close(10_000)
    expect([(await command).status, (await question).status]).toEqual([202, 200])
  })

  it('disconnects clients after the grace period', async () => {
    await start()
    served.node.holding = true
    const busy = open().write(head('GET', '/v1/kv/never'))
    await until(() => served.node.held.length === 1)
    await served.server.close(20)
    await busy.until((c) => c.closed)
    expect(busy.received).toBe('')
    for (const answer of served.node.held.splice(0)) answer()
  })
})

describe('health', () => {
  it('reports whether the node may stop', async () => {
    await start()
    expect(await served.get('/stopz')).toMatchObject({ status: 200, text: 'ok\n' })
    served.node.placement.stopObstacle = async () => 'node 2 is down'
    expect((await served.get('/stopz')).json()).toMatchObject({ status: 503, detail: 'node 2 is down' })
  })

  it('takes the stop permit only for a POST', async () => {
    await start()
    const take = () => served.send({ method: 'POST', path: '/v1/admin/stop-permit' })
    expect(await take()).toMatchObject({ status: 200, text: 'ok\n' })
    served.node.placement.takeStopPermit = async () => 'node 2 is first'
    expect((await take()).json()).toMatchObject({ status: 503, detail: 'node 2 is first' })
    expect((await served.get('/stopz')).status).toBe(200)
  })

  it('reports ready, not ready, draining and failed', async () => {
    await start()
    expect(await served.get('/livez')).toMatchObject({ status: 200, text: 'ok\n' })
    expect((await served.get('/readyz')).status).toBe(200)
    served.node.unready = 'the node is being drained'
    const unready = await served.get('/readyz')
    expect(unready.json()).toMatchObject({ status: 503, code: 'UNAVAILABLE', detail: served.node.unready })
    expect(unready.headers['retry-after']).toBe('1')
    served.node.unready = undefined
    served.server.requestGate.drain()
    expect((await served.get('/readyz')).json().detail).toContain('draining')
    expect((await served.get('/v1/kv/a')).status).toBe(404)
    served.server.requestGate.fail('EIO')
    expect((await served.get('/livez')).json()).toMatchObject({ status: 503, detail: 'EIO' })
    expect((await served.send({ method: 'PUT', path: '/v1/kv/a', body: 'x' })).status).toBe(503)
    expect((await served.get('/v1/admin/cluster')).status).toBe(503)
  })
})

async function until(condition: () => boolean): Promise<void> {
  while (!condition()) await new Promise((resolve) => setImmediate(resolve))
}
