import { afterAll, beforeAll, beforeEach, describe, expect, it } from 'vitest'
import { type Answer, RawConnection, serveFake, type TestServer } from '../testing/http-client.js'

let served: TestServer
beforeAll(async () => {
  served = await serveFake()
})
afterAll(() => served.close())
beforeEach(() => {
  served.node.data.clear()
  served.node.guards.length = 0
})

type Headers = Record<string, string>

const PATH = '/v1/kv/a'
const write = (method: string, headers: Headers = {}, body = 'new', path = PATH) =>
  served.send({ method, path, headers, ...(method === 'PUT' && { body }) })
const put = (headers: Headers = {}, body = 'new', path = PATH) => write('PUT', headers, body, path)
const value = () => served.node.data.get('default\x00a')?.value.toString()
const version = (answer: Answer) => Number(answer.headers.etag!.slice(1, -1))

/** Creates the key and returns its ETag. */
async function existing(): Promise<string> {
  return (await put({}, 'old')).headers.etag!
}

function expectMismatch(answer: Answer, etag: string | undefined): void {
  expect(answer.json()).toMatchObject({ status: 412, code: 'VERSION_MISMATCH', retry: 'never' })
  expect(answer.headers['content-type']).toBe('application/problem+json')
  expect(answer.headers.etag).toBe(etag)
}

describe('a plain write', () => {
  it('has no guard', async () => {
    await put()
    await write('DELETE')
    expect(served.node.guards).toEqual([undefined, undefined])
  })
})

describe.each(['PUT', 'DELETE'])('%s', (method) => {
  const effect = method === 'PUT' ? 'new' : undefined

  it('with If-Match requires that version', async () => {
    const etag = await existing()
    expectMismatch(await write(method, { 'if-match': '"9007199254740991"' }), etag)
    expect(value()).toBe('old')
    const written = await write(method, { 'if-match': etag })
    expect(written.status).toBe(204)
    expect(`"${version(written)}"`).not.toBe(etag)
    expect(value()).toBe(effect)
    expect(served.node.guards.slice(1)).toEqual([{ ifVersion: 2 ** 53 - 1 }, { ifVersion: Number(etag.slice(1, -1)) }])
    expectMismatch(await write(method, { 'if-match': etag }), method === 'PUT' ? written.headers.etag : undefined)
  })

  it('with If-Match: * requires an existing key', async () => {
    expectMismatch(await write(method, { 'if-match': '*' }), undefined)
    await existing()
    expect((await write(method, { 'if-match': '*' })).status).toBe(204)
    expect(value()).toBe(effect)
    expect(served.node.guards[0]).toEqual({ ifPresent: true })
  })

  it('with If-None-Match: * requires a missing key', async () => {
    const created = await write(method, { 'if-none-match': '*' })
    expect(created.status).toBe(204)
    expect(version(created)).toBeGreaterThan(0)
    expect(served.node.guards[0]).toEqual({ ifVersion: 0 })
    const etag = await existing()
    expectMismatch(await write(method, { 'if-none-match': '*' }), etag)
    expect(value()).toBe('old')
  })

  it.each<[string, Headers, string]>([
    ['both', { 'if-match': '"1"', 'if-none-match': '*' }, 'not both'],
    ['both stars', { 'if-match': '*', 'if-none-match': '*' }, 'not both'],
    ['a list', { 'if-match': '"1", "2"' }, 'only one entity tag'],
    ['a weak tag', { 'if-match': 'W/"1"' }, 'strong'],
    ['a star in a list', { 'if-match': '*, "1"' }, 'If-Match must be *'],
    ['no tag', { 'if-match': '' }, 'If-Match must be *'],
    ['a tag without quotes', { 'if-match': '1' }, 'double quotes'],
    ['version 0', { 'if-match': '"0"' }, 'a version in double quotes'],
    ['a leading zero', { 'if-match': '"01"' }, 'a version in double quotes'],
    ['a version beyond 53 bits', { 'if-match': '"9007199254740992"' }, 'a version in double quotes'],
    ['a foreign tag', { 'if-match': '"abc"' }, 'a version in double quotes'],
    ['If-None-Match with a tag', { 'if-none-match': '"1"' }, 'only If-None-Match'],
    ['If-None-Match with a list', { 'if-none-match': '*, "1"' }, 'only If-None-Match'],
    ['an empty If-None-Match', { 'if-none-match': '' }, 'only If-None-Match'],
    ['an empty Idempotency-Key', { 'idempotency-key': '' }, 'Idempotency-Key'],
    ['an Idempotency-Key with a space', { 'idempotency-key': 'a b' }, 'visible ASCII'],
    ['two Idempotency-Keys', { 'idempotency-key': 'a, b' }, 'visible ASCII'],
    ['an Idempotency-Key that is too long', { 'idempotency-key': 'x'.repeat(256) }, '255'],
    ['an Idempotency-Key that is not ASCII', { 'idempotency-key': '\xe9' }, 'visible ASCII'],
  ])('with %s is refused, and nothing is written', async (_, headers, detail) => {
    const answer = await write(method, headers)
    expect(answer.json()).toMatchObject({ status: 400, code: 'BAD_REQUEST' })
    expect(answer.json().detail).toContain(detail)
    expect(served.node.guards).toEqual([])
  })

  it('with an Idempotency-Key takes effect once, and a retry gets the first answer', async () => {
    const first = await write(method, { 'idempotency-key': `once-${method}` })
    expect(first.status).toBe(204)
    await put({}, 'later')
    const retry = await write(method, { 'idempotency-key': `"once-${method}"` })
    expect([retry.status, retry.headers.etag]).toEqual([204, first.headers.etag])
    expect(value()).toBe('later')
    expect(served.node.guards[0]!.idempotency).toHaveLength(32)
    expect(served.node.guards[0]).toEqual(served.node.guards[2])
  })

  it('with an Idempotency-Key remembers a mismatch as well', async () => {
    const headers = { 'if-match': '"9007199254740991"', 'idempotency-key': `mismatch-${method}` }
    const etag = await existing()
    expectMismatch(await write(method, headers), etag)
    await put({}, 'later')
    expectMismatch(await write(method, headers), etag)
  })
})

describe('an Idempotency-Key', () => {
  it('cannot be reused for a different request', async () => {
    const headers = { 'idempotency-key': 'reused' }
    await put(headers, 'one')
    const others = [
      put(headers, 'two'),
      write('DELETE', headers),
      put({ ...headers, 'if-match': '*' }, 'one'),
      put({ ...headers, 'if-none-match': '*' }, 'one'),
      put({ ...headers, 'if-match': '"1"' }, 'one'),
    ]
    for (const other of await Promise.all(others)) {
      expect(other.json()).toMatchObject({ status: 422, code: 'IDEMPOTENCY_KEY_REUSED', retry: 'never' })
    }
    expect(value()).toBe('one')
  })

  it('is scoped to one key in one keyspace, in any encoding', async () => {
    const headers = { 'idempotency-key': 'scope' }
    const first = version(await put(headers, 'v'))
    expect(version(await put(headers, 'v', '/v1/kv/61?encoding=hex&timeoutMs=900'))).toBe(first)
    expect(version(await put(headers, 'v', '/v1/kv/a?keyspace=default'))).toBe(first)
    expect(version(await put(headers, 'other', '/v1/kv/b'))).toBeGreaterThan(first)
    expect((await put(headers, 'other', '/v1/kv/a?keyspace=orders')).status).toBe(204)
  })

  it('is ignored by reads', async () => {
    const etag = await existing()
    const read = await served.send({ path: PATH, headers: { 'idempotency-key': 'a b' } })
    expect([read.status, read.headers.etag]).toEqual([200, etag])
  })
})

describe.each(['GET', 'HEAD'])('%s', (method) => {
  const read = (headers: Headers) => served.send({ method, path: PATH, headers })
  const content = method === 'GET' ? 'old' : ''

  it('returns 304 if If-None-Match lists the version', async () => {
    const etag = await existing()
    for (const field of [etag, `W/${etag}`, '*', `"x", ${etag}`, `"5,6",W/${etag},`]) {
      const answer = await read({ 'if-none-match': field })
      expect([answer.status, answer.text, answer.headers.etag]).toEqual([304, '', etag])
      expect(answer.headers['content-type']).toBeUndefined()
    }
    for (const field of ['"9007199254740991"', `"0${etag.slice(1)}`, '"x", W/"y"']) {
      const answer = await read({ 'if-none-match': field })
      expect([answer.status, answer.text, answer.headers.etag]).toEqual([200, content, etag])
    }
  })

  it('returns 412 unless If-Match lists the version', async () => {
    const etag = await existing()
    for (const field of ['"9007199254740991"', `W/${etag}`, '"x"']) {
      const answer = await read({ 'if-match': field })
      expect([answer.status, answer.headers.etag]).toEqual([412, etag])
      if (method === 'GET') expectMismatch(answer, etag)
    }
    for (const field of [etag, '*', `"x", ${etag}`]) expect((await read({ 'if-match': field })).status).toBe(200)
  })

  it('evaluates If-Match before If-None-Match', async () => {
    const etag = await existing()
    expect((await read({ 'if-match': etag, 'if-none-match': etag })).status).toBe(304)
    expect((await read({ 'if-match': '"x"', 'if-none-match': etag })).status).toBe(412)
    expect((await read({ 'if-match': etag, 'if-none-match': '"x"' })).status).toBe(200)
  })

  it('returns 404 for a missing key under every condition', async () => {
    for (const header of ['if-match', 'if-none-match']) {
      for (const field of ['*', '"1"']) expect((await read({ [header]: field })).status).toBe(404)
    }
  })

  it('refuses a malformed condition', async () => {
    await existing()
    for (const header of ['if-match', 'if-none-match']) {
      for (const field of ['', '1', '"1', '"1" "2"', '*, "1"']) {
        expect((await read({ [header]: field })).status).toBe(400)
      }
    }
  })
})

describe('a 304 answer', () => {
  it('keeps the connection usable and is counted', async () => {
    const fresh = await serveFake()
    const { etag } = (await fresh.send({ method: 'PUT', path: PATH, body: 'v' })).headers
    await fresh.send({ path: PATH, headers: { 'if-none-match': etag! } })
    expect((await fresh.get(PATH)).text).toBe('v')
    const lines = (await fresh.get('/metrics')).text.split('\n')
    expect(lines).toContain('cordillera_requests_total{protocol="http",operation="read"} 2')
    await fresh.close()
  })
})

/** If one of these headers were ignored, the server would do what the client wanted to prevent. */
describe('an unsupported condition', () => {
  const DATE = 'Tue, 01 Dec 2026 00:00:00 GMT'

  it.each([
    ...[{ 'if-unmodified-since': DATE }, { 'if-modified-since': DATE }, { 'if-range': '"1"' }, { if: '(["1"])' }],
    ...[{ 'if-schedule-tag-match': '"1"' }, { range: 'bytes=0-1' }, { 'content-range': 'bytes 0-1/9' }],
    ...[{ 'if-none-match': '*', 'if-unmodified-since': DATE }],
  ])('is refused with a write: %o', async (headers) => {
    await existing()
    for (const method of ['PUT', 'DELETE']) expect((await write(method, headers as Headers)).status).toBe(400)
    const batch = { method: 'POST', path: '/v1/batch', body: '{"ops":[{"op":"del","key":"a"}]}' }
    expect((await served.send({ ...batch, headers: headers as Headers })).status).toBe(400)
    expect(value()).toBe('old')
  })

  it('is ignored if it is If-Unmodified-Since together with If-Match', async () => {
    const etag = await existing()
    expect((await served.send({ path: PATH, headers: { 'if-match': etag, 'if-unmodified-since': DATE } })).status).toBe(
      200,
    )
    expect((await put({ 'if-match': etag, 'if-unmodified-since': DATE })).status).toBe(204)
  })

  it('is refused with a read, unless it only saves bytes', async () => {
    await existing()
    for (const path of [PATH, '/v1/kv', '/metrics']) {
      expect((await served.send({ path, headers: { 'if-unmodified-since': DATE } })).status).toBe(400)
      const saving = { 'if-modified-since': DATE, range: 'bytes=0-0', 'if-range': '"1"' }
      expect((await served.send({ path, headers: saving })).status).toBe(200)
    }
  })

  it.each([
    ['POST', '/v1/batch', '{"ops":[{"op":"del","key":"a"}]}', { 'if-match': '*' }],
    ['POST', '/v1/batch', '{"ops":[{"op":"del","key":"a"}]}', { 'if-none-match': '*' }],
    ['PUT', '/v1/admin/settings', '{"placementEnabled":false}', { 'if-match': '"1"' }],
    ['POST', '/v1/admin/ranges/2/split', '{}', { 'idempotency-key': 'once' }],
  ])('is refused by %s %s', async (method, path, body, headers) => {
    await existing()
    expect((await served.send({ method, path, body, headers })).status).toBe(400)
    expect(value()).toBe('old')
    expect(served.node.placement.requests).toEqual([])
  })
})

describe('a condition in an unusual place', () => {
  const raw = async (bytes: string): Promise<string> => {
    const connection = new RawConnection(served.port).write(bytes)
    await connection.until(({ received }) => received.includes('\r\n\r\n'))
    connection.destroy()
    return connection.received.slice(0, 'HTTP/1.1 412'.length)
  }
  const line = 'PUT /v1/kv/a HTTP/1.1\r\nHost: x\r\n'

  it.each([0, 100, 995, 998, 999, 1_998, 1_999, 2_000, 5_000, 8_000])(
    'is not dropped after %i other headers',
    async (others) => {
      await existing()
      const head = `${line}Content-Length: 3\r\n${'X: 12\r\n'.repeat(others)}If-None-Match: *\r\n\r\n`
      expect(await raw(`${head}new`)).toBe(others < 998 ? 'HTTP/1.1 412' : 'HTTP/1.1 400')
      expect(value()).toBe('old')
    },
  )

  it('is refused as a trailer', async () => {
    await existing()
    const head = `${line}Transfer-Encoding: chunked\r\nTrailer: If-None-Match\r\n\r\n`
    expect(await raw(`${head}3\r\nnew\r\n0\r\nIf-None-Match: *\r\n\r\n`)).toBe('HTTP/1.1 400')
    expect(value()).toBe('old')
  })
})
