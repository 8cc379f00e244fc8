import dns from 'node:dns'
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import { type AddressInfo, connect as connectTcp, createServer } from 'node:net'
import { join } from 'node:path'
import { pipeline } from 'node:stream'
import { connect } from 'cordillera'
import { expect, test, vi } from 'vitest'
import { LocalCluster } from '../tools/local-cluster.ts'
import { changeAccess } from './support/change-access.ts'
import { eventually } from './support/eventually.ts'
import { afterTest, scratchDirectory } from './support/scratch.ts'

/** In this process, the advertised name stops resolving. Returns a function that repairs it. */
function hideLocalhost(): () => void {
  const { lookup } = dns
  const spy = vi.spyOn(dns, 'lookup').mockImplementation(((name: string, ...rest: [never]) => {
    if (name !== 'localhost') return lookup(name, ...rest)
    setImmediate(rest.at(-1)!, Object.assign(new Error('no such name'), { code: 'ENOTFOUND' }))
  }) as never)
  syncBuiltinESMExports()
  const repair = (): void => {
    spy.mockRestore()
    syncBuiltinESMExports()
  }
  afterTest(repair)
  return repair
}

async function forwardPort(port: number): Promise<string> {
  const server = createServer((socket) => pipeline(socket, connectTcp(port, '127.0.0.1'), socket, () => {}))
  afterTest(() => void server.close())
  await once(server.listen(0, '127.0.0.1'), 'listening')
  return `127.0.0.1:${(server.address() as AddressInfo).port}`
}

test('a client that reaches one forwarded port gets everything that its grants allow, and no more', async () => {
  const directory = scratchDirectory()
  const cluster = await LocalCluster.create({ directory, tls: true, initialRanges: 4 })
  afterTest(() => cluster.close())
  for (const node of cluster.nodes)
    node.start([...node.flags, '--advertise', node.peerAddress.replace('127.0.0.1', 'localhost')])
  await cluster.waitUntilReady()
  const [first, ...others] = cluster.nodes
  await changeAccess(first!, { action: 'grant', role: 'app', access: 'write', keyspace: 'default', all: true })
  await changeAccess(first!, { action: 'set-user', user: 'alice', roles: ['app'] })
  const { token, tokenId } = await changeAccess(first!, { action: 'create-token', user: 'alice' })
  const login = { tlsDir: join(directory, 'certs/client'), tokenFile: join(directory, 'token') }
  writeFileSync(login.tokenFile, token!)
  const relayed = async () =>
    Promise.all(others.map(async (node) => (await node.metrics()).get('cordillera_clients_relayed')))

  const repair = hideLocalhost()
  const address = await forwardPort(Number(first!.peerAddress.split(':')[1]))
  const db = connect(address, login)
  const denied = connect(address, { ...login, keyspace: 'secrets' })
  const admin = connect(address, { tlsDir: join(directory, 'certs/admin'), keyspace: 'secrets' })
  for (const one of [db, denied, admin]) afterTest(() => one.close())
  await Promise.all([db.open(), denied.open(), admin.open()])
  await expect.poll(relayed, { timeout: 30_000 }).toEqual([2, 2])
  // No range may answer on the node that relays.
  await first!.json(`/v1/admin/nodes/${await first!.nodeId()}/drain`, { method: 'POST' })
  await eventually('the first node leads nothing', async () => (await first!.metrics()).get('cordillera_leaders') === 0)

  const keys = ['0', 'A', 'a', 'z']
  const watch = db.watch({ initial: true })[Symbol.asyncIterator]()
  await watch.next()
  await db.batch(keys.map((key) => ({ type: 'put', key, value: key.repeat(1 << 20) })))
  await db.transaction(async (tx) => tx.put('a', `${(await tx.get('z'))!.length}`))
  expect(await db.get('a')).toBe(`${1 << 20}`)
  expect(await db.keys().all()).toEqual(keys)
  expect((await watch.next()).value).toMatchObject({ events: keys.map((key) => ({ key })) })
  await watch.return?.()
  expect(await db.approximateSize('0', 'z')).toBeGreaterThanOrEqual(0)
  await db.session().withLock('leader', (lock) => db.put('z', 'locked', { while: lock }))
  await admin.put('key', 'secret')
  await admin.backup(join(directory, 'backups'))
  // The relay's own certificate would allow these.
  await expect(denied.get('key')).rejects.toMatchObject({ code: 'PERMISSION_DENIED' })
  await expect(denied.put('key', 'x')).rejects.toMatchObject({ code: 'PERMISSION_DENIED' })
  expect(others.map((node) => node.log(1e6)).join()).toMatch(/"permission-denied".*"user":"alice"/)
  const { findings } = await first!.json('/v1/admin/doctor')
  expect(findings).toContainEqual(expect.objectContaining({ code: 'CLIENT_RELAYED', nodes: [2, 3] }))

  await changeAccess(first!, { action: 'revoke-tokens', user: 'alice', tokenId: tokenId! })
  await expect(db.get('a')).rejects.toMatchObject({ code: 'UNAUTHENTICATED' })
  writeFileSync(login.tokenFile, (await changeAccess(first!, { action: 'create-token', user: 'alice' })).token!)
  await db.put('a', 'renewed')

  repair()
  await expect.poll(relayed, { timeout: 30_000 }).toEqual([0, 0])
  expect(await db.get('a')).toBe('renewed')
})
