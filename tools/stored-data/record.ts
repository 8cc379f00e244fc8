import assert from 'node:assert/strict'
import { type ChildProcess, fork, spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { fileURLToPath, pathToFileURL } from 'node:url'
import type * as Timestamps from '@cordillera/timestamps'
import type * as Library from 'cordillera'
import { eventually } from '../../test/support/eventually.ts'
import { LocalCluster, NodeProcess } from '../local-cluster.ts'
import { ROOT } from '../paths.ts'
import { ARCHIVES, readFolder, writeArchive, writeFiles } from './archive.ts'
import {
  callEtcd,
  type Entry,
  type Expected,
  HASHED,
  readChanges,
  readEntries,
  readEtcd,
  runCommand,
  SETTINGS,
} from './contents.ts'
import { findStoredRecords, oracleFields } from './stored-records.ts'

/**
 * `npm run record-data -- [CHECKOUT]` lets a built checkout write the data of its release, for
 * `test/stored-data.test.ts`. The same build then reads that data, which gives the expected values.
 */
const checkout = resolve(process.argv[2] ?? fileURLToPath(ROOT))
const bin = join(checkout, 'packages/cordillera/dist/bin.js')
const libraryUrl = pathToFileURL(join(checkout, 'packages/cordillera/dist/index.js')).href
const { open, connect, restore }: typeof Library = await import(libraryUrl)
const { version } = JSON.parse(readFileSync(join(checkout, 'packages/cordillera/package.json'), 'utf8'))
const archive = new URL(`${version}.tar.br`, ARCHIVES)
if (existsSync(archive)) throw new Error(`${fileURLToPath(archive)} exists, and a release's data must never change`)

/** Nodes remember their peers' addresses, so these lie below the ports that tests use. */
const FIRST_PORT = 17_100
/** Requests whose answers depend only on what is stored. */
const PATHS = [HASHED, '/v1/admin/access', SETTINGS, '/v1/locks?name=leader']

const scratch = mkdtempSync(join(tmpdir(), 'cordillera-record-'))
const children: ChildProcess[] = []
process.on('exit', () => {
  for (const child of children) child.kill('SIGKILL')
  rmSync(scratch, { recursive: true, force: true, maxRetries: 10 })
})
const files = new Map<string, Buffer>()

function keep(folder: string): void {
  for (const [name, bytes] of readFolder(scratch, folder)) files.set(name, bytes)
}

function startWriter(mode: string, location: string) {
  const writer = fork(new URL('writer.ts', import.meta.url), [libraryUrl, mode, location])
  children.push(writer)
  const ended = once(writer, 'exit').then(([code, signal]) =>
    assert.equal(code ?? signal, mode === 'closed' ? 0 : 'SIGKILL', 'the writer has failed'),
  )
  /** Runs `work` at the writer's next pause. */
  const inPause = async <Result>(work: () => Promise<Result>): Promise<Result> => {
    await once(writer, 'message')
    const result = await work()
    writer.send('go on')
    return result
  }
  return { writer, ended, inPause }
}

async function recordStandalone(mode: 'closed' | 'killed'): Promise<Entry[]> {
  await startWriter(mode, join(scratch, mode)).ended
  keep(mode)
  return readEntries((keyspace) => open(join(scratch, mode), { keyspace }))
}

/** Fills the system range's tables, a hashed keyspace and the etcd API. Returns a token. */
async function administer(node: NodeProcess): Promise<string> {
  const send = <Body>(method: string, path: string, body?: object) =>
    node.json<Body>(`/v1/admin/${path}`, { method, ...(body && { body: JSON.stringify(body) }) })
  await send('PUT', 'settings', { watchHistoryMs: 3_600_000, deadNodeAfterMs: 600_000 })
  await send('POST', 'access', { action: 'grant', role: 'billing', access: 'write', keyspace: 'shop', prefix: 'eu/' })
  await send('POST', 'access', { action: 'set-user', user: 'ada', roles: ['billing'] })
  await send('POST', 'ranges/2/split?wait=true&keyspace=events&hashed=true', { bucket: '8' })
  // The merge leaves the tombstones of a range's replicas.
  await send('POST', 'ranges/2/split?wait=true', { key: 'merged' })
  await send('POST', 'ranges/2/merge?wait=true', {})
  await send('PUT', 'nodes/2/weight', { weight: 2 })
  await send('POST', 'nodes/3/drain')
  await send('POST', 'nodes/3/undrain')
  await send('POST', 'upgrade/hold')
  for (let i = 0; i < 20; i++)
    await node.fetch(`/v1/kv/${i}?keyspace=events&hashed=true`, { method: 'PUT', body: `${i}` })
  const { ID } = await callEtcd<{ ID: string }>(node, 'lease/grant', { TTL: 3600 })
  for (const value of ['old', 'new']) await callEtcd(node, 'kv/put', { key: btoa('plain'), value: btoa(value) })
  await callEtcd(node, 'kv/put', { key: btoa('leased'), value: btoa('x'), lease: ID })
  return (await send<{ token: string }>('POST', 'access', { action: 'create-token', user: 'ada' })).token
}

async function recordCluster(): Promise<Omit<Expected, 'closed' | 'killed' | 'oracleRecords'>> {
  const ports = [0, 1, 2].map((i) => FIRST_PORT + 3 * i)
  const nodes = ports.map((port, i) => {
    const place = { directory: join(scratch, 'cluster'), peerPort: port, httpPort: port + 1, etcdPort: port + 2 }
    // Growing from one node leaves snapshots and changes of membership in the logs.
    const flags = i === 0 ? ['--init'] : ['--join', `127.0.0.1:${FIRST_PORT}`]
    return new NodeProcess({ name: `node-${i + 1}`, ...place, flags, bin })
  })
  const [node, ...others] = nodes as [NodeProcess, ...NodeProcess[]]
  const read = () => readEntries((keyspace) => connect(node.peerAddress, { keyspace }))
  const cluster = new LocalCluster(nodes)
  // The oracle's record lists the time between two runs.
  node.start()
  await node.waitUntilReady()
  await node.stop()
  await cluster.start()
  await eventually('three voters in each range', async () => {
    const { ranges } = await node.json('/v1/admin/ranges')
    const { operators } = await node.json('/v1/admin/operators')
    const isFull = ranges.every(({ replicas }) => replicas.filter(({ type }) => type === 'voter').length === 3)
    return isFull && operators.every(({ state }) => state !== 'running')
  })
  const token = await administer(node)

  const { ended, inPause } = startWriter('cluster', node.peerAddress)
  const holds = (folder: string, text: string) =>
    [...readFolder(scratch, folder).values()].some((file) => file.includes(text))
  const follow = await inPause(async () => {
    const args = ['backup', 'follow', join(scratch, 'backup'), '--connect', node.peerAddress, '--interval', '1s']
    const child = spawn(process.execPath, [bin, ...args], { stdio: 'ignore' })
    children.push(child)
    await eventually('the base', () => holds('backup', '"entries"'))
    return child
  })
  const backup = await inPause(async () => {
    const entries = await read()
    files.set('export.jsonl', Buffer.from(await runCommand(node, 'kv', 'export')))
    const newest = Math.max(...entries.map((entry) => entry.version))
    await eventually('the change log', async () => (await savedUntil()) >= newest)
    follow.kill('SIGTERM')
    await once(follow, 'exit')
    keep('backup')
    const deaf = startWriter('deaf', node.peerAddress)
    const hasIntents = ({ name }: NodeProcess) =>
      ['a/uncommitted', 'z/uncommitted', 'a/sharing-1', 'a/sharing-2'].every((key) => holds(`cluster/${name}/log`, key))
    await eventually('the intents', () => nodes.every(hasIntents))
    deaf.writer.kill('SIGKILL')
    return entries
  })
  await ended
  // Without a quorum, nobody resolves the intents. The last node flushes them as it shuts down.
  await Promise.all(others.map((other) => other.kill()))
  await node.stop()
  const stoppedAtMs = Date.now()
  for (const { name } of nodes) keep(`cluster/${name}`)

  await cluster.start()
  const answers = Object.fromEntries(await Promise.all(PATHS.map(async (path) => [path, await node.json(path, {})])))
  const changes = await readChanges(connect(node.peerAddress))
  const expected = { cluster: await read(), backup, changes, answers, etcd: await readEtcd(node), token, stoppedAtMs }
  await cluster.close()
  return expected
}

/** The newest version that the backup can restore. */
async function savedUntil(): Promise<number> {
  const location = join(scratch, 'backup')
  return (await restore(location, join(scratch, 'unused'), { dryRun: true })).at
}

async function readOracleRecords(): Promise<Expected['oracleRecords']> {
  const url = pathToFileURL(join(checkout, 'packages/timestamps/dist/index.js'))
  const { decodeOracleRecord }: typeof Timestamps = await import(url.href)
  writeFiles(join(scratch, 'kept'), files)
  const { oracleRecords } = await findStoredRecords(join(scratch, 'kept'))
  const decode = (hex: string) => oracleFields(decodeOracleRecord(Buffer.from(hex, 'hex')))
  return Object.fromEntries([...oracleRecords].map((hex) => [hex, decode(hex)]))
}

const expected: Expected = {
  closed: await recordStandalone('closed'),
  killed: await recordStandalone('killed'),
  ...(await recordCluster()),
  oracleRecords: await readOracleRecords(),
}
files.set('expected.json', Buffer.from(JSON.stringify(expected, undefined, 2)))
await writeArchive(archive, files)
console.log(`Recorded ${files.size} files in ${fileURLToPath(archive)}`)
