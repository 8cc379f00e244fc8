import { once } from 'node:events'
import { type ClientHttp2Session, connect } from 'node:http2'
import { type AddressInfo, createServer } from 'node:net'
import { STALLED_CLIENT_MS, silentLogger } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { encodeFrame, etcdBudgetOf, METHODS } from '@cordillera/etcd'
import { Authenticator } from '@cordillera/ranges'
import { createServerDeps, ignore } from '@cordillera/server'
import { expect, it, onTestFinished, vi } from 'vitest'
import { EtcdCallMeter } from './etcd-call-meter.js'
import { EtcdConnection } from './etcd-connection.js'
import type { EtcdDeps } from './etcd-server-call.js'
import { GrpcConnections } from './grpc-connections.js'

const [OK, NO_LOGIN, BAD_TOKEN] = ['0', '3', '16']

/** Accepts the token `valid`. For the server, a turn of the event loop lasts until `endTurn`. */
async function serve() {
  const clock = new ManualClock()
  const logger = silentLogger
  const authenticator = new Authenticator({ clock, logger, hashToken: (token) => token })
  const tokens = [{ hash: 'valid', createdMs: 0, expiresMs: null }]
  authenticator.load({ users: [{ name: 'ada', roles: [], tokens }], roles: [] })
  const shared = createServerDeps({ clock, logger, authenticator })
  const deps: EtcdDeps = {
    ...shared,
    calls: new EtcdCallMeter(shared.meter),
    etcdBudget: etcdBudgetOf(shared.budget),
    connections: new Map(),
    findRoute: () => ({ ...METHODS.range, name: 'Range', audience: 'user', isStream: false, answer: async () => ({}) }),
  }
  const grpc = new GrpcConnections(deps)
  const server = createServer({ noDelay: true }, (socket) => {
    deps.connections.set(socket, new EtcdConnection(socket, clock, STALLED_CLIENT_MS))
    grpc.accept(socket)
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  onTestFinished(() => {
    for (const socket of deps.connections.keys()) socket.destroy()
    server.close()
  })
  const open = () => connect(`http://127.0.0.1:${(server.address() as AddressInfo).port}`).on('error', ignore)
  return { open, endTurn: () => clock.advance(0) }
}

/** Resolves to the status of the call, or to undefined if it got none. */
function call(session: ClientHttp2Session, token = ''): Promise<unknown> {
  const stream = session.request({ ':method': 'POST', 'content-type': 'application/grpc', token })
  stream.on('error', ignore).end(encodeFrame(METHODS.range.request, {})).resume()
  let status: unknown
  for (const event of ['response', 'trailers']) stream.on(event, (headers) => (status = headers['grpc-status']))
  return new Promise((resolve) => stream.on('close', () => resolve(status)))
}

async function burst(session: ClientHttp2Session, length: number, token = ''): Promise<unknown[]> {
  return [...new Set(await Promise.all(Array.from({ length }, () => call(session, token))))]
}

it('a connection gets 100 streams until it has logged in', async () => {
  const session = (await serve()).open()
  expect([await call(session), await call(session, 'wrong')]).toEqual([NO_LOGIN, BAD_TOKEN])
  expect(session.remoteSettings.maxConcurrentStreams).toBe(100)
  expect(await call(session, 'valid')).toBe(OK)
  expect(session.remoteSettings.maxConcurrentStreams).toBe(10_000)
})

it('a user may begin many calls on a new connection', async () => {
  expect(await burst((await serve()).open(), 300, 'valid')).toEqual([OK])
})

it('a flood without a login loses its connection, while users and single calls are served', async () => {
  const { open, endTurn } = await serve()
  const [first, second] = [open(), open()]
  for (const session of [first, second]) expect(await burst(session, 101)).toEqual([NO_LOGIN])
  await call(second)
  await vi.waitUntil(() => second.destroyed, 20_000)
  expect(await burst(open(), 10, 'valid')).toEqual([OK])
  const single = open()
  expect([await call(single), await call(single, 'valid')]).toEqual([NO_LOGIN, OK])
  endTurn()
  expect(await burst(first, 10)).toEqual([NO_LOGIN])
})
