import { cpSync, readFileSync, writeFileSync } from 'node:fs'
import { Agent } from 'node:https'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { connect, open } from 'cordillera'
import { expect, test } from 'vitest'
import { createCerts, type NodeProcess, tlsOptions } from '../tools/local-cluster.ts'
import { eventually } from './support/eventually.ts'
import { send } from './support/http-client.ts'
import { cli } from './support/run-script.ts'
import { afterTest, newCluster, newNode, scratchDirectory, startCluster } from './support/scratch.ts'

function copy(from: string, to = scratchDirectory()): string {
  cpSync(from, to, { recursive: true })
  return to
}

const countIn = (node: NodeProcess, event: string): number => node.log(1e6).split(`"${event}"`).length - 1

/** Repeats each request until the returned function is called, which resolves to the failures. */
function startLoad(requests: readonly ((value: string) => Promise<void>)[]): () => Promise<unknown[]> {
  let isRunning = true
  const failures: unknown[] = []
  const loops = requests.map(async (request) => {
    for (let i = 0; isRunning; i++)
      await Promise.all([request(`${i}`).catch((error) => failures.push(error)), pause(20)])
  })
  const stop = async (): Promise<unknown[]> => {
    isRunning = false
    await Promise.all(loops)
    return failures
  }
  afterTest(async () => void (await stop()))
  return stop
}

test('certificates and the CA are replaced under load without a failed request', { timeout: 240_000 }, async () => {
  const cluster = await newCluster({ tls: true, initialRanges: 4 })
  const { nodes } = cluster
  const first = nodes[0]!
  const certs = first.certs!
  for (const node of nodes) node.certs = copy(certs)
  for (const node of nodes) node.start()
  await cluster.waitUntilReady(100_000)
  const [original, tlsDir] = [copy(certs), copy(join(certs, 'admin'))]
  const rollOut = async (targets: readonly NodeProcess[]): Promise<void> => {
    const before = targets.map((node) => countIn(node, 'certificates-reloaded'))
    for (const node of targets) copy(certs, node.certs)
    await eventually('the reload', () =>
      targets.every((node, i) => countIn(node, 'certificates-reloaded') > before[i]!),
    )
  }

  const db = connect(first.peerAddress, { tlsDir })
  afterTest(() => db.close())
  await db.open()
  // HTTP clients keep the original CA. Their open connections also keep the original certificate.
  const { ca } = tlsOptions(tlsDir)
  let connections = 0
  const overHttp = (node: NodeProcess, target: string, keepAlive: boolean) => {
    // An answer can arrive before the agent frees its socket. It must not open another one then.
    const agent = new Agent({ keepAlive, maxSockets: 1 })
    const { createConnection } = agent
    agent.createConnection = (options) => {
      if (keepAlive) connections++
      return createConnection.call(agent, { ...options, ...tlsOptions(tlsDir), ca })
    }
    return async (body: string): Promise<void> => {
      expect((await send(node.url, target, { agent, method: 'PUT', body })).status).toBe(204)
      expect(String((await send(node.url, target, { agent })).body)).toBe(body)
    }
  }
  // Handshakes are expensive, so the requests that open a new connection take turns.
  const reconnecting = nodes.map((node) => overHttp(node, `/v1/kv/${node.name}`, false))
  const stopLoad = startLoad([
    overHttp(first, '/v1/kv/fast', true),
    overHttp(nodes[1]!, '/v1/kv/paced?keyspace=default', true),
    (value) => reconnecting[Number(value) % nodes.length]!(value),
    async (value) => {
      await db.batch(['0', '5', '9', 'e'].map((key) => ({ type: 'put', key, value })))
      expect(await db.get('9')).toBe(value)
    },
  ])
  const losses = () => nodes.map((node) => countIn(node, 'peer-connection-lost'))
  const lossesBefore = losses()

  await cli('cert', 'renew', certs, '--days', '10')
  await rollOut(nodes)
  const expiring = expect.objectContaining({ code: 'CERTIFICATE_EXPIRES', severity: 'warning' })
  expect((await first.json('/v1/admin/doctor')).findings).toContainEqual(expiring)
  const expirySec = (await first.metrics()).get('cordillera_certificate_expiry_timestamp_seconds')!
  expect((expirySec - Date.now() / 1_000) / 86_400).toBeCloseTo(10, 1)

  await cli('cert', 'new-ca', certs)
  await rollOut([first])
  copy(join(certs, 'admin'), tlsDir)
  await rollOut(nodes.slice(1))
  expect([connections, losses()], 'no connection has ended').toEqual([2, lossesBefore])

  await cli('cert', 'retire-ca', certs)
  await rollOut(nodes)
  await eventually('new connections', () => connections === 4 && losses().every((n, i) => n >= lossesBefore[i]! + 2))
  const shown = await cli('cert', 'show', '--cluster', '--tls-dir', tlsDir, '--endpoint', first.httpAddress)
  const names = shown.match(/Cordillera CA \S+ \w+/g)!
  expect(names).toEqual(Array(6).fill(names[0]))
  expect(await cli('cert', 'show', certs)).toContain(names[0])

  const thief = await newNode({ name: 'thief', certs: original, flags: ['--join', first.peerAddress] })
  thief.start()
  await eventually('the old certificate is refused', () => thief.log().includes('do not trust each other'))
  expect(await stopLoad()).toEqual([])
})

test('mistakes with TLS are explained, and a plain cluster can switch to TLS', { timeout: 240_000 }, async () => {
  const [certs, foreign] = await Promise.all([createCerts(scratchDirectory()), createCerts(scratchDirectory())])
  const node = (await startCluster({ nodes: 1, initialRanges: 1 })).nodes[0]!
  await node.fetch('/v1/kv/a', { method: 'PUT', body: 'kept' })
  const expectRefusal = async (own: string | undefined, joinerSays: string, clientSays: string): Promise<void> => {
    const joiner = await newNode({ name: 'joiner', certs: own, flags: ['--join', node.peerAddress] })
    joiner.start()
    const tlsDir = own && join(own, 'admin')
    const cause = { code: 'HANDSHAKE_REFUSED', message: expect.stringContaining(clientSays) }
    const opening = connect(node.peerAddress, { tlsDir }).open()
    await expect(opening).rejects.toMatchObject({ cause })
    await expect(opening).rejects.not.toMatchObject({ cause: { message: expect.stringContaining('--tls-dir') } })
    const flags = tlsDir === undefined ? [] : ['--tls-dir', tlsDir]
    await expect(cli('wait', 'ready', '--endpoint', node.httpAddress, ...flags)).rejects.toThrow(clientSays)
    await eventually(joinerSays, async () =>
      (await joiner.json('/v1/admin/doctor')).findings[0]!.cause.includes(joinerSays),
    )
    await joiner.kill()
  }
  await expectRefusal(certs, 'does not use TLS', 'without TLS')
  await node.stop()

  const member = open(node.dataPath, { peer: node.peerAddress, http: node.httpAddress, tlsDir: join(certs, 'node') })
  afterTest(() => member.close())
  await member.open()
  const db = connect(node.peerAddress, { tlsDir: join(certs, 'admin') })
  afterTest(() => db.close())
  expect(await db.get('a')).toBe('kept')
  // These clients must not share the connections of `db`.
  await Promise.all([
    expectRefusal(undefined, 'uses TLS', 'requires TLS'),
    expectRefusal(foreign, 'do not trust each other', 'not trusted'),
  ])

  const agent = new Agent(tlsOptions(join(certs, 'admin')))
  const url = `https://${node.httpAddress}`
  const body = Buffer.alloc(900_000, 'large')
  expect((await send(url, '/v1/kv/large', { agent, method: 'PUT', body })).status).toBe(204)
  expect((await send(url, '/v1/kv/large', { agent })).body.equals(body)).toBe(true)
  writeFileSync(join(certs, 'node/tls.key'), readFileSync(join(foreign, 'node/tls.key')))
  await eventually('the finding', async () =>
    (await send(url, '/v1/admin/doctor', { agent })).body.includes('CERTIFICATE_REJECTED'),
  )
})
