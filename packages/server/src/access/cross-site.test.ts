import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { RawConnection, serveFake, type TestServer, testClock } from '../testing/http-client.js'
import { AllowedHosts } from './cross-site.js'

describe('hosts of a node', () => {
  const hosts = new AllowedHosts(['db-1.example', 'DB-2.example.'])

  it.each([
    ...['localhost', 'LOCALHOST:7070', 'node_1', 'localhost.', '127.0.0.1', '10.0.0.7:80', '[::1]', '[::1]:7070'],
    ...['[fe80::1]:7070', '[::ffff:127.0.0.1]', 'db-1.example', 'DB-1.EXAMPLE.:7070', 'db-2.example'],
  ])('include %s', (host) => expect(hosts.includes(host)).toBe(true))

  it.each([
    ...['evil.example', 'EVIL.example.:7070', 'a.db-1.example', 'db-1.example.evil.example', 'db-1.example..'],
    ...['127.0.0.1.evil.example', '127.0.0.1.nip.io', '1.2.3', 'evil。example', 'evil%2eexample', 'a@localhost'],
    ...['', '.', ':7070', '::1', '[::1', '[localhost]', '[::1].evil.example', 'localhost, evil.example', 'a b'],
  ])('do not include %j', (host) => expect(hosts.includes(host)).toBe(false))
})

describe('a page of another site', () => {
  let served: TestServer
  beforeAll(async () => {
    served = await serveFake({}, testClock, ['db-1.example'])
    await served.send({ method: 'PUT', path: '/v1/kv/secret', body: 'salary' })
  })
  afterAll(() => served.close())

  const routes = [
    ...['GET /v1/kv/secret', 'HEAD /v1/kv/secret', 'PUT /v1/kv/secret', 'DELETE /v1/kv/secret', 'GET /v1/kv'],
    ...['POST /v1/batch', 'GET /v1/kv/secret?encoding=hex', 'POST /v1/admin/hash', 'PUT /v1/admin/settings'],
    ...['POST /v1/admin/nodes/1/drain', 'POST /v1/admin/ranges/2/split', 'DELETE /v1/admin/operators/1'],
    ...['GET /metrics', 'GET /livez', 'GET /readyz', 'GET /v1/openapi.json', 'GET /nothing', 'OPTIONS /v1/kv/secret'],
  ]

  async function statusOf(route: string, version: string, ...headers: string[]): Promise<string | undefined> {
    const head = [`${route} HTTP/${version}`, ...headers, 'Content-Length: 0'].join('\r\n')
    const connection = new RawConnection(served.port).write(`${head}\r\n\r\n`)
    await connection.until(({ received, closed }) => closed || received.includes('\r\n\r\n'))
    connection.destroy()
    return /^HTTP\/1\.1 (\d+)/.exec(connection.received)?.[1]
  }

  it.each(routes)('cannot %s', async (route) => {
    const own = 'Host: 127.0.0.1'
    expect(await statusOf(route, '1.1', 'Host: evil.example:7070', 'Sec-Fetch-Site: same-origin')).toBe('400')
    expect(await statusOf(route, '1.1', 'Host: EVIL.example.')).toBe('400')
    expect(await statusOf(route, '1.0', 'Host: evil.example')).toBe('400')
    expect(await statusOf(route, '1.1', own, 'Host: evil.example')).toBe('400')
    for (const site of ['cross-site', 'same-site', 'same-origin, cross-site']) {
      expect(await statusOf(route, '1.1', own, `Sec-Fetch-Site: ${site}`)).toBe('400')
    }
    for (const origin of ['http://evil.example', 'http://127.0.0.1:1', 'null', '']) {
      expect(await statusOf(route, '1.1', own, `Origin: ${origin}`)).toBe('400')
    }
    const [method, path] = route.split(' ')
    expect(await statusOf(`${method} http://evil.example${path}`, '1.1', own)).toBe('400')
    expect([...served.node.data.keys()]).toEqual(['default\x00secret'])
    expect(served.node.placement.requests).toEqual([])
  })

  it.each([
    ...['GET /v1/kv/secret', 'GET /v1/kv/secret?hashed=false', 'GET /v1/kv/missing', 'GET /v1/kv', 'GET /v1/watch'],
    ...['GET /v1/admin/nodes', 'GET /metrics', 'GET /nothing'],
  ])('cannot run the answer to %s as a script', async (route) => {
    const connection = new RawConnection(served.port).write(`${route} HTTP/1.1\r\nHost: 10.0.0.7\r\n\r\n`)
    await connection.until(({ received }) => received.includes('\r\n\r\n'))
    connection.destroy()
    expect(connection.received).toMatch(/\r\nx-content-type-options: nosniff\r\n/i)
  })

  it('is distinguished from our own pages, the address bar and other programs', async () => {
    const get = (version: string, ...headers: string[]) => statusOf('GET /v1/kv/secret', version, ...headers)
    expect(await get('1.1', 'Host: localhost:7070', 'Sec-Fetch-Site: none')).toBe('200')
    const own = ['Sec-Fetch-Site: same-origin', 'Origin: https://db-1.example']
    expect(await get('1.1', 'Host: DB-1.example:443', ...own)).toBe('200')
    expect(await get('1.1', 'Host: [::1]:7070', 'Origin: http://[::1]:7070')).toBe('200')
    expect(await get('1.0')).toBe('200')
  })

  it.each(['db-1.example', 'upstream'])('is distinguished from our page if a proxy sends Host: %s', async (host) => {
    const headers = { host, origin: 'https://db-1.example:8443' }
    const put = (more: object) =>
      served.send({ method: 'PUT', path: '/v1/kv/secret', headers: { ...headers, ...more } })
    expect((await put({ 'sec-fetch-site': 'same-origin' })).status).toBe(204)
    expect((await put({ 'sec-fetch-site': 'same-site' })).status).toBe(400)
    expect((await put({})).json().detail).toContain('A proxy must pass Host on')
  })

  it('is pointed to --http-host if its host is unknown', async () => {
    const answer = await served.send({ path: '/v1/kv/secret', headers: { host: 'db-2.example' } })
    expect(answer.json().detail).toContain('--http-host')
  })
})
