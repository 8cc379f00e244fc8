import { silentLogger } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { Authenticator } from '@cordillera/ranges'
import { afterAll, beforeAll, beforeEach, expect, it, vi } from 'vitest'
import { SerialHttpConnections } from '../connections/serial-http-connection.js'
import { RawConnection, type SendOptions, serveFake, type TestServer, testClock } from '../testing/http-client.js'
import { hashToken } from './token-secrets.js'

const authenticator = new Authenticator({ clock: new ManualClock(), logger: silentLogger, hashToken })
/** Each user's token is their name. */
const users = ['admin', 'viewer', 'eu'].map((name) => ({
  name,
  roles: [name],
  tokens: [{ hash: hashToken(name), createdMs: 0, expiresMs: null }],
}))
const roles = [{ name: 'eu', grants: [{ access: 'write', keyspace: 'default', prefix: 'eu/' }] }] as const

let served: TestServer
beforeAll(async () => {
  served = await serveFake({}, testClock, [], authenticator)
})
beforeEach(() => authenticator.load({ users, roles }))
afterAll(() => served.close())

const as = (user: string, path: string, options: Partial<SendOptions> = {}) =>
  served.send({ ...options, path, headers: { ...options.headers, authorization: `Bearer ${user}` } })

it('opens each route to its audience and to nobody else', async () => {
  const { paths } = (await as('eu', '/v1/openapi.json')).json<{ paths: Record<string, object> }>()
  const expected = (method: string, path: string): unknown[] => {
    if (['/livez', '/readyz', '/stopz', '/v1/whoami'].includes(path)) return ['in', 'in', 'in', 'in']
    // Without a name, these requests are refused before the grants are checked.
    if (path === '/v1/locks') return [401, 'in', 'in', 'in']
    if (['/v1/openapi.json', '/v1/batch', '/v1/get-many', '/v1/keyspaces'].includes(path))
      return [401, 'in', 'in', 'in']
    const isForViewers = method === 'get' && !/kv|count|locks|watch|history|access/.test(path)
    return [401, 403, isForViewers ? 'in' : 403, 'in']
  }
  for (const [template, item] of Object.entries(paths)) {
    const path = template === '/v1/kv' ? '/v1/kv?prefix=us/' : template.replace(/\{\w+\}/, '2')
    for (const method of ['get', 'put', 'post', 'delete'].filter((name) => name in item)) {
      const target = method === 'post' && template === '/v1/kv/{key}' ? `${path}?add=1` : path
      const sent = [
        served.send({ method, path: target }),
        ...['eu', 'viewer', 'admin'].map((user) => as(user, target, { method })),
      ]
      const outcomes = (await Promise.all(sent)).map(({ status }) => (status === 401 || status === 403 ? status : 'in'))
      expect(outcomes, `${method} ${path}`).toEqual(expected(method, path))
    }
  }
  for (const path of ['/v1/%61dmin/access', '/livez/../metrics', 'http://localhost/metrics', '/metrics']) {
    expect((await served.send({ method: 'HEAD', path })).status, path).toBe(401)
  }
})

it('serves tokens nothing but metrics while the list of users is outdated', async ({ onTestFinished }) => {
  authenticator.isOutdated = true
  onTestFinished(() => {
    authenticator.isOutdated = false
  })
  for (const path of ['/v1/kv/eu%2Fa', '/v1/kv', '/v1/watch', '/v1/admin/ranges', '/v1/whoami']) {
    expect((await as('admin', path)).status, path).toBe(503)
  }
  const answers = await Promise.all(['admin', 'viewer', 'eu', 'guess'].map((user) => as(user, '/metrics')))
  expect(answers.map(({ status }) => status)).toEqual([200, 200, 503, 503])
})

it('tells each caller their own rights, and audits a wrong token', async () => {
  const nobody = {
    enforced: true,
    user: null,
    roles: [],
    isAdmin: false,
    isViewer: false,
    canReadAll: false,
    grants: [],
  }
  const refuse = vi.spyOn(authenticator.audit, 'refuse')
  expect((await served.get('/v1/whoami')).json()).toMatchObject(nobody)
  expect(refuse).not.toHaveBeenCalled()
  expect((await as('guess', '/v1/whoami')).json()).toMatchObject(nobody)
  expect(refuse).toHaveBeenCalledOnce()
  refuse.mockRestore()
  expect((await as('eu', '/v1/whoami')).json()).toMatchObject({
    ...nobody,
    user: 'eu',
    roles: ['eu'],
    grants: roles[0].grants,
  })
  expect((await as('viewer', '/v1/whoami')).json()).toMatchObject({ isViewer: true, isAdmin: false, canReadAll: false })
  expect((await as('admin', '/v1/whoami')).json()).toMatchObject({ isViewer: true, isAdmin: true, canWriteAll: true })
})

it('serves tokens on the fast path, and checks each request of a connection', async () => {
  const handOver = vi.spyOn(SerialHttpConnections.prototype, 'accept')
  const connection = new RawConnection(served.port)
  const put = async (key: string, user?: string): Promise<string> => {
    connection.received = ''
    const login = user === undefined ? '' : `Authorization: Bearer ${user}\r\n`
    connection.write(`PUT /v1/kv/${key} HTTP/1.1\r\nHost: a\r\n${login}Content-Length: 0\r\n\r\n`)
    return (await connection.until(({ received }) => received !== '')).received.slice(9, 12)
  }
  expect([await put('us/1', 'admin'), await put('us/1', 'eu'), await put('eu/1', 'eu')]).toEqual(['204', '403', '204'])
  authenticator.load({ users, roles: [] })
  expect([await put('eu/1', 'eu'), await put('eu/1', 'admin'), await put('eu/1')]).toEqual(['403', '204', '401'])
  await connection.until(({ closed }) => closed)
  expect(handOver).not.toHaveBeenCalled()
})

it('checks each pipelined request against its own login, and runs none after a 401', async () => {
  served.node.data.set('default\0us/large', { version: 1, value: new Uint8Array(20_000) })
  const ask = (user: string, line: string) => `${line} HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer ${user}\r\n\r\n`
  const requests = [
    ask('admin', 'GET /v1/kv/none').repeat(8),
    ...['admin', 'eu', 'guess'].map((user) => ask(user, 'GET /v1/kv/us/large')),
    ask('admin', 'DELETE /v1/kv/us/large'),
  ]
  const { statuses } = await new RawConnection(served.port).write(requests.join('')).until(({ closed }) => closed)
  expect(statuses.slice(8)).toEqual([200, 403, 401])
  expect(served.node.data.delete('default\0us/large')).toBe(true)
})

it('needs a grant for the whole span of a count', async () => {
  const hashed = '&keyspace=default&hashed=true'
  const count = async (query: string) => (await as('eu', `/v1/count?${query}`)).status
  const allowed = ['prefix=eu/', 'start=eu/1&end=eu/2', `prefix=eu/${hashed}`]
  const denied = ['', 'prefix=eu', 'start=eu/', `prefix=eu${hashed}`, `start=eu/${hashed}`, 'prefix=eu/&keyspace=b']
  for (const query of allowed) expect(await count(query), query).toBe(200)
  for (const query of denied) expect(await count(query), query).toBe(403)
})

it('needs a grant for each of many keys', async () => {
  const get = (...keys: string[]) => as('eu', '/v1/get-many', { method: 'POST', body: JSON.stringify({ keys }) })
  expect([(await get('eu/1', 'eu/2')).status, (await get('eu/1', 'us/1')).status]).toEqual([200, 403])
})

it.each(['PUT /v1/kv/a', 'POST /v1/batch'])('refuses %s before its body, and closes', async (line) => {
  const connection = new RawConnection(served.port).write(`${line} HTTP/1.1\r\nHost: a\r\nContent-Length: 99\r\n\r\n`)
  expect((await connection.until(({ closed }) => closed)).received).toMatch(/^HTTP\/1.1 401/)
})

it('lets a browser send the token as a password', async () => {
  expect((await served.get('/metrics')).headers['www-authenticate']).toContain('Basic realm=')
  const headers = { authorization: `Basic ${btoa('anything:viewer')}` }
  expect((await served.send({ path: '/metrics', headers })).status).toBe(200)
})

it('checks a stale read, and each delivery of a watch', async () => {
  expect((await as('eu', '/v1/kv/us/1?maxStalenessMs=5')).status).toBe(403)
  let version = 1
  const next = async () => {
    if (++version === 3) authenticator.load({ users, roles: [] })
    return version > 3 ? undefined : [{ version, events: [] }]
  }
  vi.spyOn(served.node, 'openWatch').mockReturnValueOnce({ started: Promise.resolve(1), next, close() {} })
  const lines = (await as('eu', '/v1/watch?prefix=eu/')).text.trimEnd().split('\n')
  expect(lines.map((line) => JSON.parse(line))).toMatchObject([
    { version: 1 },
    { version: 2 },
    { error: { code: 'PERMISSION_DENIED', details: { version: 2 } } },
  ])
})

it('checks a cursor like a new scan', async () => {
  for (const key of ['eu/1', 'eu/2']) await as('eu', `/v1/kv/${key}`, { method: 'PUT' })
  const next = async (query: string) =>
    `/v1/kv?cursor=${(await as('admin', `/v1/kv?limit=1&${query}`)).json<{ cursor: string }>().cursor}`
  const [inside, beyond] = [await next('prefix=eu/'), await next('start=eu/')]
  expect([(await as('eu', inside)).status, (await as('eu', beyond)).status]).toEqual([200, 403])
  authenticator.load({ users, roles: [] })
  expect((await as('eu', inside)).status).toBe(403)
})

it.each([
  ['PUT', '/v1/kv/eu/once'],
  ['POST', '/v1/batch'],
])('gives each user their own idempotency keys for %s', async (method, path) => {
  const body = JSON.stringify({ ops: [{ op: 'put', key: 'eu/batch', value: '' }] })
  const version = async (user: string) => {
    const { headers, text } = await as(user, path, { method, body, headers: { 'idempotency-key': '1' } })
    return headers.etag ?? text
  }
  const first = await version('eu')
  expect(await version('admin')).not.toBe(first)
  expect(await version('eu')).toBe(first)
})

it.each([
  [{ action: 'fly' }, 'one of set-user'],
  [{ action: 'grant', role: 'r' }, 'access is missing'],
  [{ action: 'grant', role: 'r', access: 'write' }, 'give either a prefix'],
  [{ action: 'grant', role: 'r', access: 'write', prefix: '' }, 'give either a prefix'],
  [{ action: 'grant', role: 'r', access: 'write', all: true, wholeParts: true }, 'needs a prefix'],
  [{ action: 'grant', role: 'r', access: 'write', all: false }, 'give either a prefix'],
  [{ action: 'grant', role: 'r', access: 'write', prefix: 'p', all: true }, 'give either a prefix'],
  [{ action: 'grant', role: 'r', access: 'write', prefix: '!t!\x02ada\0' }, 'set wholeParts'],
  [{ action: 'revoke', role: 'r' }, 'give either a prefix'],
  [{ action: 'create-token', user: 'u', prefix: 'p' }, 'unknown member'],
])('explains the mistake in %j', async (command, text) => {
  const answer = await as('admin', '/v1/admin/access', { method: 'POST', body: JSON.stringify(command) })
  expect(answer.json()).toMatchObject({ code: 'BAD_REQUEST', detail: expect.stringContaining(text) })
})

it("neither a user's busy connections nor an outsider's take the last slots", async () => {
  const small = await serveFake({ connectionsMax: 16 }, testClock, [], authenticator)
  const opened: RawConnection[] = []
  const send = (head: string): Promise<RawConnection> => {
    opened.push(new RawConnection(small.port).write(head))
    return opened.at(-1)!.until(({ received, closed }) => received !== '' || closed)
  }
  const statusOf = async (head: string) => (await send(head)).received.slice(9, 12)
  const unfinished = 'Host: a\r\nExpect: 100-continue\r\nContent-Length: 9\r\n'
  const statuses: string[] = []
  for (let i = 0; i < 16; i++) {
    statuses.push(await statusOf(`PUT /v1/kv/eu/1 HTTP/1.1\r\n${unfinished}Authorization: Bearer eu\r\n\r\n`))
  }
  expect(statuses).toEqual([...new Array(11).fill('100'), ...new Array(5).fill('429')])
  for (let i = 0; i < 16; i++) await send(`GET /livez HTTP/1.1\r\n${unfinished}\r\n`)
  expect(await statusOf('GET /v1/kv/a HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer admin\r\n\r\n')).toBe('404')
  expect(opened.slice(0, 11).filter(({ closed }) => closed)).toEqual([])
  for (const connection of opened) connection.destroy()
  await small.close()
})

it('limits the unfinished heads of outsiders, and still serves a large request of a user', async () => {
  const small = await serveFake({ budgetBytes: 2 << 20 }, testClock, [], authenticator)
  const head = `GET /livez HTTP/1.1\r\nX: ${'x'.repeat(40_000)}`
  const outsiders = Array.from({ length: 8 }, () => new RawConnection(small.port).write(head))
  await expect.poll(() => outsiders.filter(({ statuses }) => statuses[0] === 429).length).toBeGreaterThanOrEqual(6)
  const put = { method: 'PUT', path: '/v1/kv/eu/a', headers: { authorization: 'Bearer eu' }, body: 'x'.repeat(900_000) }
  expect((await small.send(put)).status).toBe(204)
  for (const connection of outsiders) connection.destroy()
  await small.close()
})

it('charges a deletion by prefix to its user, not to the unauthenticated pool', async () => {
  const small = await serveFake({ budgetBytes: 8 << 20 }, testClock, [], authenticator)
  const headers = { authorization: 'Bearer eu' }
  expect((await small.send({ method: 'DELETE', path: '/v1/kv?prefix=eu/', headers })).status).toBe(200)
  await small.close()
})

it('lets a grant cover the counters and locks with its prefix, and no others', async () => {
  const requests = (name: string) => [
    ['POST', `/v1/kv/${name}?add=1`],
    ['POST', `/v1/kv/${name}?touch=1000`],
    ['GET', `/v1/locks?name=${name}`],
    ['GET', `/v1/locks/all?prefix=${name}`],
    ['POST', `/v1/locks?name=${name}&id=x&token=1`],
    ['DELETE', `/v1/locks?name=${name}&break=true`],
  ]
  const statuses = async (name: string) => {
    const all = []
    for (const [method, path] of requests(name)) all.push((await as('eu', path!, { method: method! })).status)
    return all
  }
  expect(await statuses('eu/n')).toEqual([200, 204, 200, 200, 412, 404])
  expect(await statuses('us/n')).toEqual(new Array(6).fill(403))
})

it.each(['', '&hashed=true'])('lets a prefix and a grant match whole parts of a tuple %s', async (hashed) => {
  const grant = { access: 'write', keyspace: 'default', prefix: '\x02ada\0', wholeParts: true } as const
  authenticator.load({ users, roles: [{ name: 'eu', grants: [grant] }] })
  const [ada, other] = ['0261646100', '0261646100ff6d00']
  const query = `keyspace=default&encoding=hex${hashed}`
  const put = async (user: string, key: string) => (await as(user, `/v1/kv/${key}?${query}`, { method: 'PUT' })).status
  expect([await put('eu', ada), await put('eu', `${ada}27`), await put('eu', other)]).toEqual([204, 204, 403])
  await put('admin', other)
  const byBytes = `/v1/kv?prefix=${ada}&${query}`
  const byParts = `${byBytes}&wholeParts=true`
  expect((await as('eu', byBytes, { method: 'DELETE' })).status).toBe(403)
  expect((await as('eu', byParts)).json()).toMatchObject({ entries: [{ key: ada }, { key: `${ada}27` }] })
  expect((await as('eu', byParts, { method: 'DELETE' })).json()).toEqual({ deleted: 2 })
  expect((await as('admin', byBytes)).json()).toMatchObject({ entries: [{ key: other }] })
  expect((await as('eu', '/v1/whoami')).json()).toMatchObject({ grants: [grant] })
  expect((await as('admin', '/v1/kv?all=true&wholeParts=true', { method: 'DELETE' })).status).toBe(400)
})

it('spells a denied key as role grant takes it', async () => {
  const { detail } = (await as('eu', '/v1/kv/0222e900?encoding=hex')).json<{ detail: string }>()
  expect(detail).toContain('the key "\\x02\\x22\\xe9\\x00"')
})

it.each(['/v1/watch?prefix=eu/', '/v1/locks?name=eu/a&not=0&waitMs=60000'])(
  'charges the watch of %s to its user',
  async (path) => {
    const openWatch = vi.spyOn(served.node, 'openWatch')
    openWatch.mockClear()
    openWatch.mockReturnValue({ started: Promise.resolve(1), next: async () => undefined, close() {} })
    for (const user of ['eu', 'admin']) await as(user, path)
    expect(openWatch.mock.calls.map(([{ user }]) => user)).toEqual(['eu', 'admin'])
    openWatch.mockRestore()
  },
)
