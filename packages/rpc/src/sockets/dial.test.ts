import { createHash } from 'node:crypto'
import dns from 'node:dns'
import { once } from 'node:events'
import http from 'node:http'
import { type AddressInfo, createServer, type Socket } from 'node:net'
import { afterEach, expect, onTestFinished, test, vi } from 'vitest'
import { until } from './testing/real-clock.js'
import { RecordingTransport } from './testing/recording-transport.js'

const members: RecordingTransport[] = []
afterEach(async () => {
  vi.restoreAllMocks()
  await Promise.all(members.splice(0).map(({ transport }) => transport.close()))
})

/** The name server answers only when the test lets it. */
async function withSilentNameServer() {
  const [a, b] = [
    await RecordingTransport.start(1, { limits: { handshakeMs: 300 } }),
    await RecordingTransport.start(2),
  ]
  members.push(a.identify(), b.identify())
  const answers: (() => void)[] = []
  const lookup = (_host: string, _options: unknown, done: (error: null, found: dns.LookupAddress[]) => void) =>
    void answers.push(() => done(null, [{ address: '127.0.0.1', family: 4 }]))
  vi.spyOn(dns, 'lookup').mockImplementation(lookup as unknown as typeof dns.lookup)
  return { a, answers, address: `b.test:${b.transport.address!.port}` }
}

test('a dial outwaits a slow look-up, and a redial needs no answer', async () => {
  const { a, answers, address } = await withSilentNameServer()
  a.transport.setPeers(new Map([[2, address]]))
  await until(() => a.transport.slowLookUp !== undefined, 'the look-up is slow')
  expect(a.lines.filter(({ event }) => event === 'dial-failed')).toEqual([])
  answers.shift()!()
  await until(() => a.up.has(2), 'the nodes are connected')
  expect(a.warned('dns-lookup-slow')).toMatchObject([{ host: 'b.test' }])
  a.transport.disconnect(2)
  await until(() => a.events.length >= 3 && a.up.has(2), 'the nodes are connected again')
  expect(answers).toHaveLength(1)
})

test('a one-shot request names the look-up as the cause of a timeout, and then uses its late answer', async () => {
  const { a, answers, address } = await withSilentNameServer()
  await expect(a.transport.sendOneShot(address, Uint8Array.of(1), 20)).rejects.toThrow(
    'the DNS look-up takes more than',
  )
  answers.shift()!()
  expect([...(await a.transport.sendOneShot(address, Uint8Array.of(1), 5_000))]).toEqual([1])
})

test('nodes connect although a wrapper of `http.request` refuses every request', async () => {
  vi.spyOn(http, 'request').mockImplementation(() => {
    throw new Error('blocked')
  })
  const [a, b] = [await RecordingTransport.start(1), await RecordingTransport.start(2)]
  members.push(a.identify(), b.identify())
  a.knows(b)
  await until(() => a.up.has(2), 'the nodes are connected')
})

/** Sends a one-shot request to a server that calls `answer` when the upgrade request arrives. */
async function dialServer(answer: (socket: Socket, request: string) => void): Promise<Uint8Array> {
  const server = createServer((socket) =>
    socket.on('error', () => {}).once('data', (bytes) => answer(socket, `${bytes}`)),
  )
  onTestFinished(() => void server.close())
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const member = await RecordingTransport.start(1)
  members.push(member)
  return member.transport.sendOneShot(`127.0.0.1:${(server.address() as AddressInfo).port}`, Uint8Array.of(1), 60_000)
}

const UPGRADED = 'HTTP/1.1 101 Switching Protocols\r\nUpgrade: WebSocket\r\nSec-WebSocket-Accept: '

test.for([
  ['another protocol', 'SSH-2.0-OpenSSH\r\n', { code: 'NOT_HTTP' }],
  ['an endless head', `HTTP/1.1 200 OK\r\nA: ${'a'.repeat(20_000)}`, { code: 'NOT_HTTP' }],
  ['another status', 'HTTP/1.0 404 Not Found\r\n\r\n', { code: 'HTTP_404' }],
  ['a wrong key', `${UPGRADED}wrong\r\n\r\n`, { message: 'it answered with an invalid WebSocket upgrade' }],
] as const)('a dial fails at once if it is answered with %s', async ([, answer, cause]) => {
  await expect(dialServer((socket) => socket.write(answer))).rejects.toMatchObject({ code: 'UNAVAILABLE', cause })
})

test('a dial fails at once if the connection ends amid the answer', async () => {
  await expect(dialServer((socket) => socket.end('HTT'))).rejects.toMatchObject({ cause: { code: 'ECONNRESET' } })
})

test('a dial reads a message that arrives together with the upgrade', async () => {
  const dialled = dialServer((socket, request) => {
    const key = /Sec-WebSocket-Key: (.*)/.exec(request)![1]
    const accept = createHash('sha1').update(`${key}258EAFA5-E914-47DA-95CA-C5AB0DC85B11`).digest('base64')
    socket.write(`${UPGRADED}${accept}\r\n\r\n\x82\x03abc`, 'latin1')
  })
  await expect(dialled).rejects.toThrow('is not a Cordillera node')
})
