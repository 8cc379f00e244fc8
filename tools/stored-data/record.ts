import assert from 'node:assert/strict'
import { type ChildProcess, fork, spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { fileURLToPath, pathToFileURL } from 'node:url'
import type * as Library from 'cordillera'
import { eventually } from '../../test/support/eventually.js'
import { LocalCluster, NodeProcess } from '../local-cluster.js'
import { compiled, ROOT } from '../paths.js'
import { ARCHIVES, readFolder, writeArchive } from './archive.js'
import { callEtcd, type Entry, type Expected, readEntries, readEtcd, runCommand } from './contents.js'

/**
 * `npm run record-data -- [CHECKOUT]` lets a built checkout write the data of its release, for
 * `test/stored-data.test.ts`. The same build then reads that data, which gives the expected values.
 */
const checkout = resolve(process.argv[2] ?? fileURLToPath(ROOT))
const bin = join(checkout, 'packages/cordillera/dist/bin.js')
const libraryUrl = pathToFileURL(join(checkout, 'packages/cordillera/dist/index.js')).href
const { open, connect, restore }: typeof Library = await import(libraryUrl)
const { version } = JSON.parse(readFileSync(join(checkout, 'packages/cordillera/package.json'), 'utf8'))
const archive = new URL(`${version}.tar.gz`, ARCHIVES)
if (existsSync(archive)) throw new Error(`${fileURLToPath(archive)} exists, and a release's data must never change`)

/** Nodes remember their peers' addresses, so these lie below the ports that tests use. */
const FIRST_PORT = 17_100
/** Requests whose answers depend only on what is stored. */
const PATHS = [
  '/v1/kv?keyspace=events&hashed=true',
  '/v1/admin/access',
  '/v1/admin/settings/chosen',
  '/v1/locks?name=leader',
]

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
  const writer = fork(compiled('tools/stored-data/writer.ts'), [libraryUrl, mode, location])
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
  return { ended, inPause }
}

async function recordStandalone(mode: 'closed' | 'killed'): Promise<Entry[]> {
  await startWriter(mode, join(scratch, mode)).ended
  keep(mode)
  return readEntries((keyspace) => open(join(scratch, mode), { keyspace }))
}

/** Fills the system range's tables, a hashed keyspace and the etcd API. Returns a token. */
async function administer(node: NodeProcess): Promise<string> {
  const run = (command: string) => runCommand(node, ...command.split(' '))
  await run('settings set watchHistoryMs=3600000 deadNodeAfterMs=600000')
  await run('role grant billing write --keyspace shop --prefix eu/')
  await run('user set ada --role billing')
  await run('range split --keyspace events --hashed --bucket 8')
  // The merge leaves the tombstones of a range's replicas.
  await run('range split --key merged')
  await run('range merge 2')
  await run('node weight 2 2')
  await run('node drain 3')
  await run('node undrain 3')
  await run('upgrade hold')
  for (let i = 0; i < 20; i++)
    await node.fetch(`/v1/kv/${i}?keyspace=events&hashed=true`, { method: 'PUT', body: `${i}` })
  const { ID } = await callEtcd<{ ID: string }>(node, 'lease/grant', { TTL: 3600 })
  for (const value of ['old', 'new']) await callEtcd(node, 'kv/put', { key: btoa('plain'), value: btoa(value) })
  await callEtcd(node, 'kv/put', { key: btoa('leased'), value: btoa('x'), lease: ID })
  return (await run('user token ada')).trim()
}

async function recordCluster(): Promise<Omit<Expected, 'closed' | 'killed'>> {
  const ports = [0, 1, 2].map((i) => FIRST_PORT + 3 * i)
  const flags = ['--join', ports.map((port) => `127.0.0.1:${port}`).join()]
  const nodes = ports.map((port, i) => {
    const place = { directory: join(scratch, 'cluster'), peerPort: port, httpPort: port + 1, etcdPort: port + 2 }
    return new NodeProcess({ name: `node-${i + 1}`, ...place, flags, bin })
  })
  const [node, ...others] = nodes as [NodeProcess, ...NodeProcess[]]
  const read = () => readEntries((keyspace) => connect(node.peerAddress, { keyspace }))
  const cluster = new LocalCluster(nodes)
  await cluster.start()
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
    return entries
  })
  await inPause(() =>
    eventually('the intents', () =>
      nodes.every(({ name }) => ['a', 'z'].every((side) => holds(`cluster/${name}/log`, `${side}/uncommitted`))),
    ),
  )
  await ended
  // Without a quorum, nobody resolves the intents. The last node flushes them as it shuts down.
  await Promise.all(others.map((other) => other.kill()))
  await node.stop()
  const stoppedAtMs = Date.now()
  for (const { name } of nodes) keep(`cluster/${name}`)

  await cluster.start()
  const answers = Object.fromEntries(await Promise.all(PATHS.map(async (path) => [path, await node.json(path, {})])))
  const expected = { cluster: await read(), backup, answers, etcd: await readEtcd(node), token, stoppedAtMs }
  await cluster.close()
  return expected
}

/** The newest version that the backup can restore. */
async function savedUntil(): Promise<number> {
  const location = join(scratch, 'backup')
  return (await restore(location, join(scratch, 'unused'), { dryRun: true })).at
}

const expected: Expected = {
  closed: await recordStandalone('closed'),
  killed: await recordStandalone('killed'),
  ...(await recordCluster()),
}
files.set('expected.json', Buffer.from(JSON.stringify(expected, undefined, 2)))
await writeArchive(archive, files)
console.log(`Recorded ${files.size} files in ${fileURLToPath(archive)}`)
