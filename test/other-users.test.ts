import { execFile, spawnSync } from 'node:child_process'
import { chownSync } from 'node:fs'
import { connect as connectSocket } from 'node:net'
import { networkInterfaces } from 'node:os'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { open } from 'cordillera'
import { describe, expect, test } from 'vitest'
import { bin, consecutivePorts, freePorts, NodeProcess } from '../tools/local-cluster.ts'
import { demoFlags, startDemo } from './support/demo.ts'
import { afterTest, closedAfterTest, newNode, scratchDirectory } from './support/scratch.ts'

const [OWNER, STRANGER] = [60_001, 60_002]
const CLIENT = fileURLToPath(new URL('support/other-user.ts', import.meta.url))
const REFUSAL = 'serves only its own Unix user and root. Run this client or proxy as that user'

const canSwitchUsers =
  process.platform === 'linux' &&
  process.getuid!() === 0 &&
  spawnSync(process.execPath, ['--check', CLIENT], { uid: STRANGER, gid: STRANGER }).status === 0

function runAs(uid: number, ...args: string[]): Promise<{ stdout: string }> {
  return promisify(execFile)(process.execPath, args, { uid, gid: uid })
}

async function askAs(uid: number, ...requests: string[]): Promise<string[]> {
  return JSON.parse((await runAs(uid, CLIENT, ...requests)).stdout)
}

function refused(code: number | string): unknown {
  return expect.stringMatching(new RegExp(`^${code} .*${REFUSAL}`))
}

/** Starts a node as `OWNER`, and stores a secret as root. */
async function startOwnersNode(...flags: string[]): Promise<NodeProcess> {
  const directory = scratchDirectory()
  chownSync(directory, OWNER, OWNER)
  const [httpPort, etcdPort] = await freePorts(2)
  const node = new NodeProcess({
    name: 'node',
    directory,
    httpPort: httpPort!,
    etcdPort,
    peerPort: await consecutivePorts(2),
  })
  afterTest(async () => void (await node.kill()))
  node.launcher = ['setpriv', `--reuid=${OWNER}`, `--regid=${OWNER}`, '--clear-groups']
  node.start(['--init', ...flags])
  await node.waitUntilReady()
  expect((await node.fetch('/v1/kv/secret', { method: 'PUT', body: 'hidden' })).status).toBe(204)
  return node
}

/** One request for data on each path of each port. */
function dataRequests({ url, etcdUrl, peerAddress }: NodeProcess): string[] {
  const http = [`GET ${url}/v1/kv/secret`, `PUT ${url}/v1/kv/new`, `GET ${url}/v1/admin/cluster`]
  return [...http, `POST ${etcdUrl}/v3/kv/range`, `grpc ${etcdUrl}`, `connect ${peerAddress}`]
}

const SERVED = ['200 hidden', '204 ', expect.stringMatching(/^200 /), expect.stringMatching(/^200 /), '0 ', 'hidden']

describe.runIf(canSwitchUsers)('as other users, which needs root on Linux and a checkout that they can read', () => {
  test.each(['1', '2'])('a node of %s processes gives other users only its health and metrics', async (processes) => {
    const node = await startOwnersNode('--processes', processes)
    const refusals = [403, 403, 403, 403, 7, 'HANDSHAKE_REFUSED'].map(refused)
    expect(await askAs(STRANGER, ...dataRequests(node))).toEqual(refusals)
    expect((await node.fetch('/v1/kv/new')).status).toBe(404)

    const checks = [
      `${node.url}/livez`,
      `${node.url}/readyz?ranges=all`,
      `${node.url}/metrics`,
      `${node.etcdUrl}/health`,
    ]
    // The last request uses the connection of an earlier one.
    expect(await askAs(STRANGER, ...checks.map((url) => `GET ${url}`), `GET ${node.url}/v1/kv/secret`)).toEqual([
      ...checks.map(() => expect.stringMatching(/^200 /)),
      refused(403),
    ])
    expect(await askAs(OWNER, ...dataRequests(node))).toEqual(SERVED)
  })

  test('the command line shows the refusal', async () => {
    const { url } = await startOwnersNode()
    await expect(runAs(STRANGER, bin, 'kv', 'get', 'secret', '--endpoint', url)).rejects.toThrow(REFUSAL)
  })

  test('with --insecure, a node serves every user', async () => {
    expect(await askAs(STRANGER, ...dataRequests(await startOwnersNode('--insecure')))).toEqual(SERVED)
  })

  test('an embedded node refuses other users, also over IPv6', async () => {
    const hasIpv6 = Object.values(networkInterfaces()).some((all) => all?.some(({ address }) => address === '::1'))
    const [peer, http] = (await freePorts(2)).map((port) => `${hasIpv6 ? '[::1]' : '127.0.0.1'}:${port}`)
    const db = closedAfterTest(open(join(scratchDirectory(), 'db'), { peer, http, init: true }))
    await db.put('secret', 'hidden')
    const requests = [`GET http://${http}/v1/kv/secret`, `connect ${peer}`]
    expect(await askAs(STRANGER, ...requests)).toEqual([403, 'HANDSHAKE_REFUSED'].map(refused))
    expect(await askAs(0, ...requests)).toEqual(['200 hidden', 'hidden'])
  })

  test("the demo's console forwards nothing but health and metrics for other users", async () => {
    const demo = await startDemo([...(await demoFlags(1)), '--nodes', '1'])
    const requests = [`GET ${demo.url}/v1/kv/secret`, `POST ${demo.url}/demo/nodes/1/kill`, `GET ${demo.url}/livez`]
    expect(await askAs(STRANGER, ...requests)).toEqual([refused(403), refused(403), '200 ok\n'])
    expect(await demo.interrupt()).toBe(0)
  })
})

test('a client of the same user is served although it closes its sending side at once', async () => {
  const node = await newNode({ name: 'node', flags: ['--init'] })
  node.start()
  await node.waitUntilReady()
  const send = (request: string): Promise<string> =>
    text(connectSocket(Number(new URL(node.url).port), '127.0.0.1').end(request))
  expect(await send('PUT /v1/kv/a HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\n\r\n1')).toMatch(/^HTTP\/1.1 204 /)
  expect(await send('GET /v1/admin/cluster HTTP/1.1\r\nHost: x\r\n\r\n')).toMatch(/^HTTP\/1.1 200 /)
  expect(await send('')).toBe('')
})
