import { Buffer } from 'node:buffer'
import { once } from 'node:events'
import { createServer as createHttpServer, request } from 'node:http'
import { connect } from 'node:http2'
import { type AddressInfo, connect as connectTcp, createServer, type Socket } from 'node:net'
import type { Readable, Writable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import { connect as connectTls, createServer as createTlsServer } from 'node:tls'
import { Deferred, MemoryBudget, STALLED_CLIENT_MS, silentLogger } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import {
  decode,
  encode,
  encodeFrame,
  etcdBudgetOf,
  etcdError,
  type KeyValue,
  type ListResponse,
  METHODS,
  type RangeRequest,
  toJson,
} from '@cordillera/etcd'
import { createServerDeps } from '@cordillera/server'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { EtcdCallMeter } from './etcd-call-meter.js'
import { EtcdConnection, ResponseWriter } from './etcd-connection.js'
import type { EtcdDeps, EtcdRoute, EtcdServerCall, StreamHandler } from './etcd-server-call.js'
import { GrpcConnections } from './grpc-connections.js'
import { serveJson } from './json-gateway.js'
import { testClock } from './testing/test-clock.js'

const MIB = 2 ** 20
/** More than the buffers of the kernel hold. */
const LARGE = 24 * MIB
/** With a shared key, TLS needs no certificates. */
const psk = Buffer.alloc(32)
const TLS_SERVER = { pskCallback: () => psk, ALPNProtocols: ['h2'] }
const TLS_CLIENT = { pskCallback: () => ({ psk, identity: 'test' }), checkServerIdentity: () => undefined }
const ignore = () => {}
const until = (condition: () => unknown) => vi.waitUntil(condition, { interval: 2, timeout: 20_000 })

/** The `limit` of a request is the size of its answer. */
async function answer({ limit }: RangeRequest, call: EtcdServerCall) {
  if (!call.route.isStream) await call.withMemory(async (count) => count(limit))
  return { kvs: [{ value: Buffer.alloc(limit) }] }
}

function answerOnce(call: EtcdServerCall): StreamHandler {
  const receive = async (asked: RangeRequest) => void call.send(await answer(asked, call))
  return { receive, onDrain: () => call.end(), close: ignore }
}

/** Serves the methods `unary` and `stream` on a real socket, with a manual clock. */
async function serve(protocol: string, isTls = false) {
  const clock = Object.assign(new ManualClock(), { defer: testClock.defer })
  const budget = new MemoryBudget(clock, 256 * MIB)
  const warn = vi.fn()
  const shared = createServerDeps({ clock, logger: { ...silentLogger, warn }, budget })
  const unary = vi.fn(answer)
  const open = vi.fn(answerOnce)
  const deps: EtcdDeps = {
    ...shared,
    calls: new EtcdCallMeter(shared.meter),
    etcdBudget: etcdBudgetOf(budget),
    connections: new Map(),
    findRoute: (name) =>
      ({
        ...METHODS.range,
        name: name.replace('/', '').replace('range', 'Range'),
        audience: 'user',
        isStream: name.endsWith('stream'),
        answer: unary,
        open,
      }) as EtcdRoute,
  }
  const grpc = new GrpcConnections(deps)
  const isGrpc = protocol === 'gRPC'
  const json = createHttpServer(serveJson.bind(null, deps))
  function accept(socket: Socket): void {
    deps.connections.set(socket, new EtcdConnection(socket, clock, STALLED_CLIENT_MS))
    if (isGrpc) grpc.accept(socket)
    else json.emit('connection', socket)
  }
  const server = isTls ? createTlsServer(TLS_SERVER, accept) : createServer({ allowHalfOpen: true }, accept)
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const { port } = server.address() as AddressInfo
  const url = `http://127.0.0.1:${port}`
  const clients: { tcp: Socket; socket: Socket }[] = []
  function createConnection(): Socket {
    const tcp = connectTcp(port, '127.0.0.1').on('error', ignore)
    const socket = isTls ? connectTls({ socket: tcp, ALPNProtocols: isGrpc ? ['h2'] : [], ...TLS_CLIENT }) : tcp
    clients.push({ tcp, socket })
    return socket
  }
  const session = isGrpc ? connect(url, { createConnection }).on('error', ignore) : undefined
  const sockets = () => [...deps.connections.keys()]
  onTestFinished(async () => {
    for (const socket of sockets()) socket.destroy()
    server.close()
    await until(() => budget.bytes === 0)
  })
  const bytesOf = (asked: Partial<RangeRequest>) =>
    isGrpc
      ? encodeFrame(METHODS.range.request, asked)
      : Buffer.from(JSON.stringify(toJson(METHODS.range.request, asked)))
  function begin(method: string, token = '') {
    const stream = session?.request({
      token,
      ':method': 'POST',
      ':path': `/${method}`,
      'content-type': 'application/grpc',
    })
    const sent: Writable = stream ?? request(`${url}/v3/${method}`, { method: 'POST', createConnection })
    const response = new Promise<{ body: Readable; isOk: boolean }>((resolve) => {
      sent.on('error', ignore).on('response', (head) => {
        resolve({ body: stream ?? head, isOk: stream ? !head['grpc-status'] : head.statusCode === 200 })
      })
    })
    return { sent, stream: stream!, response }
  }
  function call(method: string, asked: Partial<RangeRequest>) {
    const { sent, response } = begin(method)
    sent.end(bytesOf(asked))
    return response
  }
  /** Resolves once the server has the bytes. */
  async function write(sent: Writable, bytes: Buffer): Promise<void> {
    const wanted = (sockets()[0]?.bytesRead ?? 0) + bytes.length
    sent.write(bytes)
    await until(() => (sockets()[0]?.bytesRead ?? 0) >= wanted)
  }
  /** Ends the first call from the client's side. In HTTP/1.1, a cancel closes the connection. */
  function leave(way: 'cancel' | 'FIN' | 'RST', body: Readable): void {
    const { tcp, socket } = clients[0]!
    body.on('error', ignore)
    if (way === 'cancel') body.destroy()
    else if (way === 'RST') tcp.resetAndDestroy()
    else {
      socket.end()
      body.resume()
    }
  }
  const { answers } = deps.etcdBudget
  const { meter } = shared
  return { clock, budget, answers, meter, grpc, unary, open, sockets, bytesOf, begin, call, write, leave, warn }
}

/** A list of `pages` values of 1 MiB, which throws `failure` instead of its last page. */
function largeList(pages: number, failure?: Error) {
  const kvs = [{ value: Buffer.alloc(MIB, 'v') } as unknown as KeyValue]
  const pageBytes = encode(METHODS.range.response, { kvs }).length
  const state = { pagesRead: 0, isDone: false }
  const sendPages: ListResponse['sendPages'] = async (sendPage) => {
    try {
      while (++state.pagesRead <= pages) {
        if (failure && state.pagesRead === pages) throw failure
        await sendPage(kvs, (pages - state.pagesRead) * pageBytes)
      }
    } finally {
      state.isDone = true
    }
  }
  return { state, response: { kvs: [], count: pages, sendPages } }
}

describe.each(['gRPC', 'JSON'])('over %s', (protocol) => {
  it.each([
    [100, 0],
    [2_000, 1],
  ])('a call that its client gives up after %i ms counts as %i errors', async (waitMs, errors) => {
    const { clock, meter, unary, begin, bytesOf } = await serve(protocol)
    const outage = new Deferred()
    unary.mockImplementation(() => outage.promise.then(() => ({ kvs: [] })))
    const { sent } = begin('range')
    sent.end(bytesOf({}))
    await until(() => unary.mock.calls.length > 0)
    clock.advance(waitMs)
    sent.destroy()
    await until(() => meter.totals().reads > 0)
    outage.resolve()
    expect(meter.totals()).toMatchObject({ reads: 1, errors })
  })

  it("a message that waits for its client does not keep Node's buffer pool alive", async () => {
    const { poolSize } = Buffer
    const send = vi.spyOn(ResponseWriter.prototype, 'send')
    onTestFinished(() => {
      Buffer.poolSize = poolSize
      send.mockRestore()
    })
    Buffer.poolSize = MIB
    const { call } = await serve(protocol)
    await buffer((await call('stream', { limit: 100_000 })).body)
    expect(send.mock.calls.map(([bytes]) => bytes.buffer.byteLength - bytes.length)).toEqual([0])
  })

  it.each(['unary', 'stream'])('a slow, steady reader gets all of a %s answer', async (method) => {
    const { clock, call } = await serve(protocol)
    let bytes = 0
    for await (const chunk of (await call(method, { limit: LARGE })).body) {
      bytes += chunk.length
      clock.advance((3 * STALLED_CLIENT_MS * chunk.length) / LARGE)
    }
    expect(bytes).toBeGreaterThan(LARGE)
  })

  it.each(['unary', 'stream'])('a client that stops reading a %s answer is disconnected', async (method) => {
    const { clock, budget, call, sockets } = await serve(protocol)
    await call(method, { limit: LARGE })
    expect(budget.bytes).toBeGreaterThan(LARGE)
    await until(() => {
      clock.advance(STALLED_CLIENT_MS)
      return sockets()[0]!.destroyed
    })
  })

  it('a large list arrives as one message, also after the default deadline', async () => {
    const { clock, call, unary, warn } = await serve(protocol)
    unary.mockResolvedValueOnce(largeList(3).response)
    const { body } = await call('unary', {})
    clock.advance(10_000)
    const bytes = await buffer(body)
    const isGrpc = protocol === 'gRPC'
    if (isGrpc) expect(bytes.readUInt32BE(1)).toBe(bytes.length - 5)
    const { kvs, count } = isGrpc ? decode(METHODS.range.response, bytes.subarray(5)) : JSON.parse(`${bytes}`)
    expect([kvs.length, Number(count), warn.mock.calls]).toEqual([3, 3, []])
  })

  describe.each([
    ['cancel', false],
    ['cancel', true],
    ['FIN', false],
    ['FIN', true],
    ['RST', false],
    ['RST', true],
  ] as const)('when the client leaves by %s (TLS: %s)', (way, isTls) => {
    it('a stream of messages stops', async () => {
      const { budget, call, open, leave } = await serve(protocol, isTls)
      const response = { kvs: [{ value: Buffer.alloc(MIB) }] }
      const close = vi.fn()
      let sent = 0
      open.mockImplementationOnce((serverCall) => {
        const sendNext = () => void (++sent < 200 && serverCall.send(response))
        return { receive: async () => sendNext(), onDrain: sendNext, close }
      })
      leave(way, (await call('stream', {})).body)
      await until(() => close.mock.calls.length > 0 && budget.bytes === 0)
      expect(sent).toBeLessThan(LARGE / MIB)
    })

    it('a large list that waits for it stops', async () => {
      const { clock, budget, call, unary, leave } = await serve(protocol, isTls)
      const { state, response } = largeList(200)
      unary.mockResolvedValueOnce(response)
      const { body } = await call('unary', {})
      const serverCall = unary.mock.lastCall![1]
      clock.advance(10_000)
      expect(serverCall.pageDeadlineMs()).toBe(clock.now() + 7_000)
      leave(way, body)
      await until(() => state.isDone && budget.bytes === 0)
      expect(state.pagesRead).toBeLessThan(LARGE / MIB)
      expect(() => serverCall.pageDeadlineMs()).toThrow('timed out')
    })
  })

  it('a list that fails in the middle of its message fails for the client, and is logged', async () => {
    const { begin, bytesOf, unary, warn } = await serve(protocol)
    unary.mockResolvedValueOnce(largeList(3, etcdError('timeout')).response)
    const { sent, response } = begin('unary')
    sent.end(bytesOf({}))
    const { body } = await response
    if (protocol === 'JSON') await expect(buffer(body)).rejects.toThrow('aborted')
    else expect((await once(body.resume(), 'trailers'))[0]['grpc-status']).toBe('14')
    const fields = { method: 'unary', reason: 'etcdserver: request timed out' }
    expect(warn.mock.calls).toEqual([['etcd-large-call-failed', fields]])
  })

  it('answers that can never fit are refused, and logged once a second', async () => {
    const { clock, call, warn } = await serve(protocol)
    for (const pauseMs of [0, 0, 1_000]) {
      clock.advance(pauseMs)
      expect((await call('unary', { limit: 100 * MIB })).isOk).toBe(false)
    }
    expect(warn).toHaveBeenCalledTimes(2)
  })

  it('a slow, steady sender is served, and keeps the whole default deadline', async () => {
    const { clock, begin, bytesOf, write, unary } = await serve(protocol)
    const { sent, response } = begin('unary')
    const bytes = bytesOf({ key: Buffer.alloc(5_000) })
    for (let at = 0; at < bytes.length; at += 1_000) {
      await write(sent, bytes.subarray(at, at + 1_000))
      clock.advance(STALLED_CLIENT_MS - 1)
    }
    sent.end()
    expect((await response).isOk).toBe(true)
    expect(unary.mock.lastCall![1].deadlineMs).toBe(clock.now() + 7_000)
  })

  // Over HTTP/1.1, `SerialHttpConnections` ends such a request.
  it.runIf(protocol === 'gRPC')('a request that stops arriving fails, and gives its memory back', async () => {
    const { clock, budget, begin, bytesOf, write } = await serve(protocol)
    const { sent, response } = begin('unary')
    await write(sent, bytesOf({ key: Buffer.alloc(MIB) }).subarray(0, 30_000))
    expect(budget.bytes).toBeGreaterThan(0)
    clock.advance(STALLED_CLIENT_MS)
    expect((await response).isOk).toBe(false)
    await until(() => budget.bytes === 0)
  })

  it('an answer waits for memory until its deadline, and holds up no large request', async () => {
    const { clock, answers, call } = await serve(protocol)
    const other = answers.open(undefined)
    other.charge(170 * MIB)
    const late = call('unary', { limit: MIB })
    await until(() => answers.stats.delayed === 1)
    clock.advance(7_000)
    expect((await late).isOk).toBe(false)
    const waiting = call('unary', { limit: MIB })
    await until(() => answers.stats.delayed === 2)
    expect((await call('unary', { key: Buffer.alloc(MIB) })).isOk).toBe(true)
    other.close()
    expect((await buffer((await waiting).body)).length).toBeGreaterThan(MIB)
  })
})

it('a call may wait for its turn while others on its connection move bytes', async () => {
  const { clock, call } = await serve('gRPC')
  const { body } = await call('unary', { limit: MIB })
  for (let i = 0; i < 3; i++) {
    clock.advance(STALLED_CLIENT_MS - 1)
    await buffer((await call('unary', { limit: 1 })).body)
  }
  expect((await buffer(body)).length).toBeGreaterThan(MIB)
})

it('an unread list ends after ten minutes, even if its connection moves other bytes', async () => {
  const { clock, call, unary, sockets } = await serve('gRPC')
  const { state, response } = largeList(3)
  unary.mockResolvedValueOnce(response)
  const { body } = await call('unary', {})
  for (let i = 0; i < 40; i++) {
    expect(state.isDone).toBe(false)
    clock.advance(15_000)
    await buffer((await call('unary', { limit: 1 })).body)
  }
  expect([state.isDone, sockets()[0]!.destroyed]).toEqual([true, false])
  expect((await once(body.resume(), 'trailers'))[0]['grpc-status']).toBe('4')
})

it('a reset without an error code frees an unread answer', async () => {
  const { budget, begin, bytesOf } = await serve('gRPC')
  const { stream, response } = begin('stream')
  stream.write(bytesOf({ limit: MIB }))
  await response
  stream.destroy()
  await until(() => budget.bytes === 0)
})

it('a reset call is charged until its handler ends, and starts no further read', async () => {
  const { budget, begin, bytesOf, call, unary } = await serve('gRPC')
  let fail = ignore
  unary.mockReturnValueOnce(new Promise((_, reject) => (fail = reject)))
  const stream = begin('unary').stream.end(bytesOf({ key: Buffer.alloc(MIB) }))
  await until(() => unary.mock.lastCall)
  stream.destroy()
  await until(() => unary.mock.lastCall![1].isEnded)
  await call('unary', {})
  expect(budget.bytes).toBeGreaterThan(MIB)
  await expect(unary.mock.calls[0]![1].withMemory(async () => {})).rejects.toThrow('timed out')
  fail()
})

it('a reset call stops waiting for memory', async () => {
  const { budget, answers, begin, bytesOf } = await serve('gRPC')
  const other = answers.open(undefined)
  other.charge(170 * MIB)
  const stream = begin('unary').stream.end(bytesOf({ limit: MIB }))
  await until(() => budget.waitingBytes > 0)
  stream.destroy()
  await until(() => budget.waitingBytes === 0)
  other.close()
})

it('large headers are counted, and a prefix alone allocates nothing', async () => {
  const { budget, begin, bytesOf } = await serve('gRPC')
  const prefix = bytesOf({ key: Buffer.alloc(MIB) }).subarray(0, 5)
  const allocate = vi.spyOn(Buffer, 'allocUnsafe')
  onTestFinished(() => allocate.mockRestore())
  begin('unary', 'x'.repeat(50_000)).stream.write(prefix)
  await until(() => budget.bytes > MIB)
  expect(budget.bytes).toBeGreaterThan(MIB + 50_000)
  expect(allocate.mock.calls.filter(([bytes]) => bytes >= MIB)).toEqual([])
})

it('a request that fits passes a waiting body, and renewals have their own room', async () => {
  const { budget, call } = await serve('gRPC')
  const [running, waiting] = [0, 1].map(() => budget.pool('etcd-requests').open(undefined))
  const isServed = async (method: string) => (await call(method, { key: Buffer.alloc(50_000) })).isOk
  running!.charge(80 * MIB)
  waiting!.hold(20 * MIB, Number.POSITIVE_INFINITY).catch(ignore)
  expect(await isServed('unary')).toBe(true)
  running!.charge(10 * MIB)
  expect([await isServed('unary'), await isServed('LeaseKeepAlive')]).toEqual([false, true])
  for (const memory of [waiting!, running!]) memory.close()
})

it('after GOAWAY, a running call gets its status, and the connection closes', async () => {
  const { grpc, sockets, begin, bytesOf } = await serve('gRPC')
  const { stream, response } = begin('stream')
  // The client never ends its side.
  stream.write(bytesOf({ limit: MIB }))
  await response
  grpc.end(sockets()[0]!)
  expect((await once(stream.resume(), 'trailers'))[0]['grpc-status']).toBe('0')
  await until(() => grpc.size === 0)
})
