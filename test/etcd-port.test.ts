import { execFile } from 'node:child_process'
import { X509Certificate } from 'node:crypto'
import { once } from 'node:events'
import { request } from 'node:http'
import { type ClientHttp2Session, connect, type IncomingHttpHeaders } from 'node:http2'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { connect as connectTls, type TLSSocket } from 'node:tls'
import { promisify } from 'node:util'
import { expect, test } from 'vitest'
import { bin, freePorts, type NodeProcess, tlsOptions } from '../tools/local-cluster.ts'
import { changeAccess } from './support/change-access.ts'
import { etcdClient, postJson } from './support/etcd.ts'
import { eventually } from './support/eventually.ts'
import { CLEAN_EXIT, newMachines } from './support/machines.ts'
import { afterTest, startCluster } from './support/scratch.ts'

const MIB = 2 ** 20
const RANGE = '/etcdserverpb.KV/Range'
const WATCH = '/etcdserverpb.Watch/Watch'
/** gRPC messages in hex: a range and a watch of the key `a`. */
const [GET_A, WATCH_A] = ['0000000003 0a0161', '0000000005 0a030a0161']

const startNode = async (tls = false) => (await startCluster({ nodes: 1, initialRanges: 1, etcd: true, tls })).nodes[0]!
const bytesOf = (hex: string) => Buffer.from(hex.replaceAll(' ', ''), 'hex')
const metric = async (node: NodeProcess, name: string) => (await node.metrics()).get(`cordillera_${name}`)!

function openSession({ etcdUrl, certs }: NodeProcess): ClientHttp2Session {
  const session = connect(etcdUrl, {
    servername: 'localhost',
    maxSessionMemory: 1_000,
    ...(certs && tlsOptions(join(certs, 'admin'))),
  })
  afterTest(() => session.destroy())
  return session.on('error', () => {})
}

/** Begins a gRPC call. `status` resolves to its code and message. */
function begin(session: ClientHttp2Session, path: string, hex: string, headers = {}) {
  const stream = session.request({ ':method': 'POST', ':path': path, 'content-type': 'application/grpc', ...headers })
  stream.on('error', () => {}).write(bytesOf(hex))
  const status = new Promise<string>((resolve) => {
    const onHeaders = ({ 'grpc-status': code, 'grpc-message': text }: IncomingHttpHeaders): void => {
      if (code !== undefined) resolve(`${code} ${decodeURI(String(text ?? ''))}`.trim())
    }
    stream.on('response', onHeaders).on('trailers', onHeaders)
    stream.on('close', () => resolve('closed'))
  })
  return { stream, status }
}

function call(...args: Parameters<typeof begin>): Promise<string> {
  const { stream, status } = begin(...args)
  stream.end().resume()
  return status
}

/** Returns a function that reads the next message. */
async function watchJson(node: NodeProcess, key: string) {
  const sent = request(`${node.etcdUrl}/v3/watch`, { method: 'POST' })
  const [response] = await once(sent.end(JSON.stringify({ create_request: { key } })), 'response')
  const lines = createInterface(response)[Symbol.asyncIterator]()
  return async () => JSON.parse((await lines.next()).value!)
}

test('the JSON gateway answers as etcd does, and a stop ends all streams', async () => {
  const node = await startNode()
  const post = async (path: string, body: object) => (await postJson(node, path, body)).body
  expect(await node.json('/version', { origin: node.etcdUrl })).toEqual({ etcdserver: '3.5.24', etcdcluster: '3.5.0' })
  expect(await node.json('/health', { origin: node.etcdUrl })).toMatchObject({ health: 'true' })
  const [key, value] = [btoa('a'), btoa('1')]
  const next = await watchJson(node, key)
  expect(await next()).toMatchObject({ result: { created: true } })

  const { ID } = await post('/v3beta/lease/grant', { TTL: 60 })
  const compare = [{ target: 'CREATE', key, create_revision: 0 }]
  const { header } = await post('/v3/kv/txn', { compare, success: [{ request_put: { key, value, lease: ID } }] })
  const kv = { key, value, lease: ID, version: '1', create_revision: header.revision, mod_revision: header.revision }
  expect((await next()).result.events).toEqual([{ kv }])
  expect(await post('/v3/lease/keepalive', { ID })).toMatchObject({ result: { ID, TTL: '60' } })
  await post('/v3/kv/lease/revoke', { ID })
  expect((await next()).result.events).toMatchObject([{ type: 'DELETE' }])

  const error = 'etcdserver: requested lease not found'
  expect(await postJson(node, '/v3/lease/revoke', { ID })).toEqual({
    status: 404,
    body: { error, code: 5, message: error },
  })
  expect((await post('/v3/maintenance/snapshot', {})).error).toContain('cordillera backup create')
  expect((await post('/v3/kv/put', { key, value: 'A'.repeat(7 * MIB) })).error).toContain('request is too large')
  const fromPage = { method: 'POST', headers: { origin: 'http://evil.example' }, body: JSON.stringify({ key }) }
  expect(await (await fetch(`${node.etcdUrl}/v3/kv/put`, fromPage)).text()).toContain('other sites are refused')
  expect((await node.json('/v1/admin/cluster')).healthy).toBe(true)

  const watch = begin(openSession(node), WATCH, WATCH_A)
  await once(watch.stream, 'data')
  const exit = node.stop()
  expect(await watch.status).toBe('14 etcdserver: server stopped')
  expect(await next()).toMatchObject({ error: { grpc_code: 14 } })
  expect(await exit).toEqual(CLEAN_EXIT)
})

test('malformed and huge gRPC calls get errors, and abandoned ones give their memory back', async () => {
  const node = await startNode()
  const session = openSession(node)
  expect(await call(session, RANGE, '0000000002 0a05')).toMatch(/^3 .*a field is cut short/)
  expect(await call(session, RANGE, '0000000009 0a')).toMatch(/^3 .*the request is cut short/)
  expect(await call(session, RANGE, '')).toMatch(/^3 .*missing/)
  expect(await call(session, RANGE, GET_A + GET_A)).toMatch(/^3 .*one request/)
  expect(await call(session, WATCH, '0000000002 7801')).toMatch(/^3 .*field 15/)
  expect(await call(session, RANGE, '00ffffffff')).toMatch(/^8 .*larger than max/)
  expect(await call(session, RANGE, GET_A, { 'grpc-encoding': 'gzip' })).toMatch(/^12 /)
  expect(await call(session, RANGE, GET_A, { 'grpc-timeout': 'soon' })).toMatch(/^3 /)
  expect(await call(session, RANGE, GET_A, { 'grpc-timeout': '600H' })).toBe('0')
  expect(await begin(session, RANGE, '00', { 'grpc-timeout': '1m' }).status).toMatch(/^4 /)
  expect(await call(session, '/grpc.health.v1.Health/Check', '0000000000')).toBe('0')
  expect(await call(session, '/grpc.health.v1.Health/Check', '0000100000')).toMatch(/^8 /)

  const etcd = etcdClient(node)
  await etcd.put('a').value(Buffer.alloc(3 * MIB))
  begin(session, RANGE, '0000100000')
  await once(begin(session, WATCH, WATCH_A).stream, 'response')
  await once(begin(session, RANGE, GET_A).stream.end(), 'response')
  await etcd.put('b').value('served')
  const names = ['requests', 'answers', 'streams'].map((part) => `memory_held_bytes{pool="etcd-${part}"}`)
  for (const name of names) expect(await metric(node, name), name).toBeGreaterThan(0)
  session.destroy()
  for (const name of [...names, 'etcd_watches']) {
    await eventually(`${name} is 0`, async () => (await metric(node, name)) === 0)
  }
})

test('with TLS, certificates and tokens log in, grants apply, and new files are loaded', async () => {
  const node = await startNode(true)
  await changeAccess(node, {
    action: 'grant',
    role: 'app',
    access: 'write',
    keyspace: 'cordillera.etcd',
    prefix: 'app/',
  })
  await changeAccess(node, { action: 'set-user', user: 'ada', roles: ['app'] })
  const token = (await changeAccess(node, { action: 'create-token', user: 'ada' })).token!

  await etcdClient(node).put('secret').value('1')
  const ada = etcdClient(node, { username: 'ada', password: token })
  await ada.put('app/a').value('1')
  await expect(ada.get('secret').exec()).rejects.toThrow('permission denied')
  await expect(etcdClient(node, { username: 'bob', password: token }).get('app/a').exec()).rejects.toThrow(
    'authentication failed',
  )
  const read = async (login: string) => (await postJson(node, '/v3/kv/range', { key: btoa('app/a') }, login)).body
  expect(await read(token)).toMatchObject({ count: '1' })
  expect(await read('')).toMatchObject({ error: 'etcdserver: user name is empty' })
  const { members } = (await postJson(node, '/v3/cluster/member/list', {}, '')).body
  expect(members).toEqual([{ ID: '1', name: 'node-1', clientURLs: [node.etcdUrl] }])
  const twice = { token: [token, token] }
  expect(await call(openSession(node), RANGE, GET_A, twice)).toBe('7 etcdserver: permission denied')
  await changeAccess(node, { action: 'remove-user', user: 'ada' })
  expect(await read(token)).toMatchObject({ error: 'etcdserver: invalid auth token' })
  expect(await call(openSession(node), RANGE, GET_A, { token }), 'a token overrides a certificate').toMatch(/^16 /)

  const port = Number(new URL(node.etcdUrl).port)
  const silent = connectTls({ host: '127.0.0.1', port, ALPNProtocols: ['h2'], rejectUnauthorized: false })
  expect(await silent.take(1).toArray(), 'HTTP/2 begins before the node buffers any calls').toHaveLength(1)

  await promisify(execFile)(process.execPath, [bin, 'cert', 'renew', node.certs!])
  const { serialNumber } = new X509Certificate(tlsOptions(join(node.certs!, 'node')).cert!)
  await eventually('a call with the new certificate', async () => {
    const session = openSession(node)
    const status = await call(session, RANGE, GET_A)
    return status === '0' && (session.socket as TLSSocket).getPeerCertificate().serialNumber === serialNumber
  })
})

test('the processes of a machine are one member, with an address that clients can reach', async () => {
  const machine = (await newMachines(1, { tls: true }))[0]!
  const [port] = await freePorts(1)
  machine.etcdUrl = `https://127.0.0.1:${port}`
  machine.start(['--init', '--processes', '2', '--etcd', `0.0.0.0:${port}`])
  await machine.waitUntilReady(60_000)
  // The processes take turns to accept connections.
  const answers = await Promise.all([1, 2, 3, 4].map(() => postJson(machine, '/v3/cluster/member/list', {})))
  for (const { body } of answers) {
    expect(body).toMatchObject({ header: { member_id: '1' }, members: [{ ID: '1', clientURLs: [machine.etcdUrl] }] })
  }
  expect(await Promise.all([1, 2].map(() => call(openSession(machine), RANGE, GET_A)))).toEqual(['0', '0'])
  expect(await machine.stop()).toEqual(CLEAN_EXIT)
})
