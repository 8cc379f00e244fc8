import { once } from 'node:events'
import { cpSync, mkdtempSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs'
import https from 'node:https'
import { type AddressInfo, connect as connectTcp, createServer, type Socket } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { type ConnectionOptions, connect } from 'node:tls'
import { certificateName, silentLogger } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { loadWebSocketTransport } from '@cordillera/rpc'
import { afterEach, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest'
import { SystemClock } from '../platform/system-clock.js'
import { createCertificates, renewCertificates, replaceCa, retireCa } from './ca-directory.js'
import { createCa, issue } from './certificate-authority.js'
import { hostsOf } from './certificates.js'
import { ReloadingTls } from './reloading-tls.js'
import { checkTlsFiles, dialOptions, readCertificates, readTlsFiles } from './tls-directory.js'

const WebSocketTransport = await loadWebSocketTransport()

const host = '127.0.0.1'
const days = 800
const DAY_MS = 86_400_000

let root: string
const at = (path: string): string => join(root, path)
const copy = (from: string, to: string): void => cpSync(at(from), at(to), { recursive: true })

beforeEach(async () => {
  root = mkdtempSync(join(tmpdir(), 'cordillera-tls-'))
  await createCertificates(at('certs'), { host: ['db.example', '2001:db8::1'], days })
  await createCertificates(at('foreign'), { days })
  copy('certs', 'old')
})
afterEach(() => {
  vi.unstubAllEnvs()
  vi.restoreAllMocks()
  rmSync(root, { recursive: true })
})

async function load(path: string) {
  const clock = Object.assign(new ManualClock(), {
    wallMs: () => Date.now(),
    defer: (next: () => void) => void setImmediate(next),
  })
  const warn = vi.fn()
  return {
    clock,
    warn,
    tls: await ReloadingTls.load(at(path), { role: 'client', clock, logger: { ...silentLogger, warn } }),
  }
}

/** Opens a port that tells each connection the name of its certificate. */
async function listen(path: string) {
  const loaded = await load(path)
  const distrusted: Socket[] = []
  const acceptor = loaded.tls.createAcceptor({
    connectionsMax: 4_096,
    onSecure: (socket) => socket.resume().write(certificateName(socket) ?? 'nobody'),
    onDistrusted: (socket) => distrusted.push(socket),
  })
  const server = createServer((tcp) => acceptor.accept(tcp)).listen(0, host)
  onTestFinished(() => void server.close())
  await once(server, 'listening')
  const { port } = server.address() as AddressInfo
  const visit = async (as: string, options: ConnectionOptions = {}) => {
    const socket = owned(connect({ host, port, ...(await readTlsFiles(at(as))), ...options }))
    return { socket, name: String((await once(socket, 'data'))[0]) }
  }
  return { ...loaded, server, port, distrusted, visit }
}

function owned<T extends Socket>(socket: T): T {
  onTestFinished(() => void socket.destroy())
  return socket.on('error', () => {})
}

describe('the files', () => {
  it('keep their hosts when renewed, and only the owner can read the keys', async () => {
    await renewCertificates(at('certs'), { days })
    const hosts = async (path: string) => hostsOf((await readCertificates(at(path), 'node/tls.crt'))[0]!)
    expect(await hosts('certs')).toEqual(await hosts('old'))
    expect(await hosts('certs')).toEqual(['db.example', '2001:DB8:0:0:0:0:0:1', 'localhost', host, '0:0:0:0:0:0:0:1'])
    // Windows has no file modes.
    if (process.platform === 'win32') return
    for (const key of ['ca.key', 'node/tls.key']) expect(statSync(at(`certs/${key}`)).mode & 0o077).toBe(0)
  })

  it('survive commands in the wrong order', async () => {
    await expect(createCertificates(at('certs'), { days })).rejects.toThrow('already has')
    await expect(retireCa(at('certs'))).rejects.toThrow('new-ca first')
    await replaceCa(at('certs'), { days })
    await expect(replaceCa(at('certs'), { days })).rejects.toThrow('retire-ca')
    copy('old/node', 'certs/node')
    await expect(retireCa(at('certs'))).rejects.toThrow('cert renew')
  })

  it('are refused with the fault and a remedy', async () => {
    const files = await readTlsFiles(at('certs/node'))
    const check =
      (changes: object, inDays = 0) =>
      () =>
        checkTlsFiles({ ...files, ...changes }, 'node', Date.now() + inDays * DAY_MS)
    expect(check({}, 801)).toThrow(/"node" in .* expired at \d{4}-.*cert renew/)
    expect(check({}, -2)).toThrow('check the clock')
    expect(check(await readTlsFiles(at('certs/admin')))).toThrow('"admin" instead of "node"')
    expect(check(await readTlsFiles(at('certs/client')))).toThrow('tls.crt is missing')
    expect(check({ ca: (await readTlsFiles(at('foreign'))).ca })).toThrow('does not lead to a root CA')
    expect(check({ ca: files.ca + files.ca.slice(0, 200) })).toThrow(/cannot use .*ca.crt/)
    const { certificate, key } = await issue(await createCa(), 'node', [], days)
    expect(check({ cert: String(certificate), key: key.export({ type: 'pkcs8', format: 'pem' }) })).toThrow(
      'serverAuth',
    )
  })

  it('take effect only when certificate and key fit', async () => {
    const { tls, visit, warn } = await listen('old/node')
    const served = async () => (await visit('certs/client')).socket.getPeerCertificate().serialNumber
    const before = await served()
    await renewCertificates(at('certs'), { days: 29 })
    copy('certs/node/tls.crt', 'old/node/tls.crt')
    await tls.reload()
    await tls.reload()
    expect([await served(), tls.report()!.reloadError]).toEqual([before, expect.stringContaining('does not match')])
    copy('certs/node/tls.key', 'old/node/tls.key')
    await tls.reload()
    expect(await served()).not.toBe(before)
    tls.start()
    expect(warn.mock.calls.map(([event]) => event)).toEqual(['certificates-rejected', 'certificate-expires'])
  })
})

describe.each(['TLSv1.2', 'TLSv1.3'] as const)('a port with %s', (maxVersion) => {
  it('never resumes a session, even after a reload', async () => {
    const { tls, port, visit } = await listen('certs/node')
    await renewCertificates(at('certs'), { days })
    await tls.reload()
    const first = owned(connect({ host, port, maxVersion, ...(await readTlsFiles(at('certs/admin'))) })).resume()
    const [session] = await once(first, 'session')
    const { socket, name } = await visit('certs/client', { maxVersion, session })
    expect([socket.isSessionReused(), name]).toEqual([false, 'nobody'])
  })

  it('accepts old and new files on both sides until the old CA is retired', async () => {
    const [old, port] = [await listen('old/node'), await listen('certs/node')]
    await replaceCa(at('certs'), { days })
    await port.tls.reload()
    for (const { visit } of [old, port]) {
      for (const path of ['old/node', 'old/admin', 'certs/node', 'certs/admin']) {
        expect((await visit(path, { maxVersion })).name).toBe(path.split('/')[1])
      }
    }
    port.clock.advance(600_000)
    expect(port.distrusted).toEqual([])

    await retireCa(at('certs'))
    await port.tls.reload()
    expect((await port.visit('old/admin', { maxVersion })).name).toBe('nobody')
    expect((await port.visit('certs/admin', { maxVersion })).name).toBe('admin')
    port.clock.advance(3_100)
    expect(port.distrusted).toHaveLength(1)
    port.clock.advance(590_000)
    expect(port.distrusted.map(({ destroyed }) => destroyed)).toEqual([true, true])
  })
})

it('serves others while one machine stalls its handshakes', async ({ skip }) => {
  skip(process.platform === 'darwin', 'macOS has no address 127.0.0.2')
  const { port, visit, clock } = await listen('certs/node')
  const stalled = Array.from({ length: 300 }, () =>
    owned(connectTcp({ host, port, localAddress: '127.0.0.2' })).resume(),
  )
  await Promise.all(stalled.map((socket) => new Promise((resolve) => socket.write('\x16\x03', resolve))))
  const pool = await Promise.all(Array.from({ length: 40 }, () => visit('certs/node')))
  expect(pool.map(({ name }) => name)).toEqual(Array(40).fill('node'))
  clock.advance(10_000)
  await Promise.all(stalled.map((socket) => new Promise((resolve) => socket.on('close', resolve))))
})

it('drops a waiting connection without a handshake once its client has left', async () => {
  const { server, port } = await listen('certs/node')
  const accept = async (client: Socket) => [owned(client), (await once(server, 'connection'))[0] as Socket] as const
  for (let i = 0; i < 16; i++) await accept(connectTcp({ host, port }))
  // The silent connections start their handshakes after a turn without a new one.
  for (let i = 0; i < 2; i++) await new Promise(setImmediate)
  const [client, accepted] = await accept(connect({ host, port }))
  await vi.waitUntil(() => accepted.bytesRead > 0, 30_000)
  client.destroy()
  await once(accepted, 'close')
  expect(accepted.bytesWritten).toBe(0)
})

it('dials only nodes of its CA, whatever the environment says', async () => {
  vi.stubEnv('NODE_TLS_REJECT_UNAUTHORIZED', '0')
  const { tls } = await load('certs/client')
  const dial = async (path: string) => once(owned(tls.connect(host, (await listen(path)).port)), 'secureConnect')
  await dial('certs/node')
  for (const path of ['foreign/node', 'certs/admin']) await expect(dial(path)).rejects.toThrow(/certificate/)
  const { checkServerIdentity } = dialOptions(checkTlsFiles(await readTlsFiles(at('certs')), 'client', Date.now()))
  for (const CN of ['web', ['node', 'web']])
    expect(checkServerIdentity(host, { subject: { CN } } as never)).toBeInstanceOf(Error)
})

it('lets only holders of a node certificate join or act as a node', async () => {
  const start = async (path: string, nodeId: number) => {
    const [warn, onUp] = [vi.fn(), vi.fn()]
    const transport = new WebSocketTransport({
      listen: { host, port: 0 },
      tls: (await load(path)).tls,
      isAllowedForClients: (body) => body[0] === 1,
      clock: new SystemClock(),
      logger: { ...silentLogger, warn },
    })
    onTestFinished(() => transport.close())
    await transport.start({ onUp, onDown() {}, onRefused() {}, onFrame() {}, onOneShot: async (body) => body })
    transport.identify({ clusterId: 'a', nodeId, incarnation: 1 })
    return { transport, warn, onUp }
  }
  const node = await start('certs/node', 1)
  const address = `${host}:${node.transport.address!.port}`
  for (const path of ['certs/admin', 'certs/client']) {
    const { transport, warn } = await start(path, 2)
    expect(await transport.sendOneShot(address, Buffer.of(1), 10_000)).toHaveLength(1)
    await expect(transport.sendOneShot(address, Buffer.of(2), 10_000)).rejects.toMatchObject({
      code: 'HANDSHAKE_REFUSED',
    })
    transport.setPeers(new Map([[1, address]]))
    await vi.waitFor(
      () => expect(warn.mock.calls[0]).toMatchObject(['handshake-refused', { reason: 'certificate' }]),
      30_000,
    )
  }
  const { transport } = await start('certs/node', 3)
  transport.setPeers(new Map([[1, address]]))
  await vi.waitFor(() => expect(node.onUp.mock.calls).toEqual([[3, 1]]), 30_000)
})

it.for(['foreign/node', 'certs/node'])(
  'sends a token to %s only if the CA has signed it, although an application forces its agent',
  async (path) => {
    // The agent trusts every server, as a machine trusts its company's proxy.
    const [agent, { request }] = [new https.Agent({ rejectUnauthorized: false }), https]
    vi.spyOn(https, 'request').mockImplementation((options) => request({ ...(options as object), agent }))
    const tokens: unknown[] = []
    const server = https.createServer(await readTlsFiles(at(path)), ({ headers }, response) => {
      tokens.push(headers.authorization)
      response.writeHead(404).end()
    })
    onTestFinished(() => void server.close())
    await once(server.listen(0, host), 'listening')
    const transport = new WebSocketTransport({
      listen: { host, port: 0 },
      tls: (await load('certs/client')).tls,
      token: { sessionSecret: 'secret', read: () => 'token' },
      clock: new SystemClock(),
      logger: silentLogger,
    })
    onTestFinished(() => transport.close())
    await transport.start({ onUp() {}, onDown() {}, onRefused() {}, onFrame() {}, onOneShot: async (body) => body })
    const address = `${host}:${(server.address() as AddressInfo).port}`
    const { code } = await transport.sendOneShot(address, Buffer.of(1), 10_000).catch((error) => error)
    expect([code, tokens]).toEqual(
      path === 'certs/node' ? ['UNAVAILABLE', ['Bearer token']] : ['HANDSHAKE_REFUSED', []],
    )
  },
)

it('reads certificates and keys in UTF-16, and asks for PEM instead of DER', async () => {
  const directory = at('certs/node')
  const files = await readTlsFiles(directory)
  for (const path of ['ca.crt', 'tls.crt', 'tls.key'].map((name) => join(directory, name)))
    writeFileSync(path, `\ufeff${readFileSync(path, 'utf8')}`, 'utf16le')
  expect(await readTlsFiles(directory)).toEqual(files)
  writeFileSync(join(directory, 'ca.crt'), (await readCertificates(directory, 'ca.crt'))[0]!.raw)
  await expect(readTlsFiles(directory)).rejects.toThrow('ca.crt in PEM format')
})
