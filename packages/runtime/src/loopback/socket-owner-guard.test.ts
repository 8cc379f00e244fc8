import { once } from 'node:events'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { Deferred, silentLogger } from '@cordillera/base'
import { describe, expect, onTestFinished, test, vi } from 'vitest'
import { SocketList } from './socket-list.js'
import { SocketOwnerGuard } from './socket-owner-guard.js'

/** A port that answers with the guard's verdict. Its reads of the list wait for `mayRead`. */
async function guardedPort() {
  const list = await SocketList.open()
  const mayRead = new Deferred<void>()
  const findOwners = vi.fn<SocketList['findOwners']>(async (connections) => {
    await mayRead.promise
    return list.findOwners(connections)
  })
  const guard = new SocketOwnerGuard({ findOwners, close: () => list.close() }, silentLogger)
  const server = createServer({ allowHalfOpen: true })
  const verdicts: string[] = []
  const acceptor = guard.createAcceptor(server, (socket) => {
    verdicts.push(guard.refusalOf(socket)?.message ?? 'served')
    socket.on('error', () => {}).end(verdicts.at(-1)!)
  })
  server.on('connection', (socket) => acceptor.accept(socket))
  await once(server.listen(0, '127.0.0.1'), 'listening')
  onTestFinished(async () => {
    acceptor.close()
    server.close()
    await guard.close()
  })
  const open = async (): Promise<Socket> => {
    const socket = connect((server.address() as AddressInfo).port, '127.0.0.1')
    await Promise.all([once(server, 'connection'), once(socket, 'connect')])
    return socket
  }
  return { open, mayRead, findOwners, verdicts, acceptor }
}

describe.runIf(process.platform === 'linux')("with Linux's list of sockets", () => {
  test('connections that arrive during a read share the next one', async () => {
    const { open, mayRead, findOwners } = await guardedPort()
    const clients = [await open(), await open(), await open(), await open()]
    mayRead.resolve()
    expect(await Promise.all(clients.map((client) => text(client)))).toEqual(Array(4).fill('served'))
    expect(findOwners.mock.calls.slice(0, 2).map(([connections]) => connections.length > 2)).toEqual([false, true])
  })

  test('a client that has closed its sending side is served, and one that has left is refused', async () => {
    const { open, mayRead, verdicts } = await guardedPort()
    const [halfClosed, closed] = [await open(), await open()]
    await once(halfClosed.end('request'), 'finish')
    await once(closed.destroy(), 'close')
    mayRead.resolve()
    await expect.poll(() => verdicts.toSorted()).toEqual(['served', expect.stringContaining('cannot tell who owns')])
  })

  test('a connection that was reset does not get the owner of a newer one from its port', async () => {
    const { open, findOwners, verdicts, acceptor } = await guardedPort()
    const wasReset = new Deferred<void>()
    findOwners.mockImplementation(async (connections) => {
      await wasReset.promise
      return new Map(connections.map((connection) => [connection, 0]))
    })
    const client = await open()
    await new Promise((resolve) => client.write('request', resolve))
    await once(client.resetAndDestroy(), 'close')
    wasReset.resolve()
    await expect.poll(() => acceptor.size).toBe(0)
    expect(verdicts).toEqual([])
  })

  test('a row that a read has skipped is looked up again, but not for ever', async () => {
    const { open, mayRead, findOwners } = await guardedPort()
    mayRead.resolve()
    findOwners.mockResolvedValueOnce(new Map())
    expect(await text(await open())).toBe('served')
    findOwners.mockResolvedValue(new Map())
    expect(await text(await open())).toContain('cannot tell who owns')
  })

  test('a failed read closes its connections, and later ones are served', async () => {
    const { open, mayRead, findOwners } = await guardedPort()
    mayRead.resolve()
    findOwners.mockRejectedValueOnce(new Error('ENOMEM'))
    expect(await text(await open())).toBe('')
    expect(await text(await open())).toBe('served')
  })

  test('waiting connections make room for others, and end with their port', async () => {
    const { open, mayRead, acceptor, verdicts } = await guardedPort()
    const [first, second] = [await open(), await open()]
    expect([acceptor.dropIdle(), acceptor.size, await text(first)]).toEqual([true, 1, ''])
    acceptor.close()
    mayRead.resolve()
    expect([await text(second), verdicts]).toEqual(['', []])
  })

  test('a node that cannot read the list does not start unguarded', async () => {
    await expect(SocketOwnerGuard.open(silentLogger, join(import.meta.dirname, 'missing'))).rejects.toMatchObject({
      code: 'CONFIG_INVALID',
      message: expect.stringContaining('--insecure'),
    })
  })
})
