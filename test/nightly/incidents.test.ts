import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { closeSync, constants, openSync, statSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { expect, test } from 'vitest'
import { bin, type NodeProcess } from '../../tools/local-cluster.ts'
import { eventually } from '../support/eventually.ts'
import { put, send } from '../support/http-client.ts'
import { newMachines } from '../support/machines.ts'
import { cordillera } from '../support/run-script.ts'
import { afterTest, newNode, startCluster } from '../support/scratch.ts'

const printed = (code: number, pattern: RegExp) => ({ code, out: expect.stringMatching(pattern) })

test('scrub verifies every range, and fails while a voter is down', async () => {
  const [one, , three] = (await startCluster({ initialRanges: 1 })).nodes as [NodeProcess, NodeProcess, NodeProcess]
  await put(one.url, 'key', 'value')
  expect(await cordillera(one, 'scrub')).toMatchObject(printed(0, /scrubbed: 2\. Consistent: 2\./))
  expect(await cordillera(one, 'scrub', '--range', '9')).toMatchObject({
    code: 1,
    err: expect.stringContaining('NOT_FOUND'),
  })
  await three.stop()
  expect(await cordillera(one, 'scrub', '--range', '2')).toMatchObject(printed(2, /2 +incomplete .*=none/))
})

test('nodes that all return at new addresses name the old ones, and meet again with --join', async () => {
  const cluster = await startCluster({ initialRanges: 1 })
  await put(cluster.nodes[0]!.url, 'key', 'value')
  await cluster.close()
  const moved: NodeProcess[] = []
  for (const { name, dataPath } of cluster.nodes) {
    moved.push(await newNode({ name, directory: dirname(dataPath), flags: [] }))
    moved.at(-1)!.start()
  }
  const node = moved[0]!
  const warning = await eventually('the warning', () => /"peers-not-found".*/.exec(node.log())?.[0])
  const texts = [warning, (await send(node.url, '/readyz')).body.toString(), (await cordillera(node, 'doctor')).out]
  for (const text of texts) {
    for (const { peerAddress } of cluster.nodes.slice(1)) expect(text).toContain(`${peerAddress} (`)
    expect(text).toContain('--join')
  }

  await Promise.all(moved.map((one) => one.kill()))
  for (const one of moved) one.start(['--join', moved.map(({ peerAddress }) => peerAddress).join()])
  await Promise.all(moved.map((one) => one.waitUntilReady()))
  expect((await send(node.url, '/v1/kv/key')).body.toString()).toBe('value')
})

const EMBEDDING = `
  const [entry, location, http, peer] = process.argv.slice(1)
  const db = (await import(entry)).open(location, { init: true, http, peer, logLevel: 'info' })
  await db.open()
  process.once('SIGTERM', () => db.close())`

test.each([
  ['--processes', 'pipe'],
  ['--processes', 'socket'],
  ['an application', 'pipe'],
  ['an application', 'socket'],
])('a node of %s starts, serves and stops while nobody reads its %s', async (host, kind) => {
  const node = (await newMachines(1))[0]!
  const { dataPath, httpAddress, peerAddress, logPath } = node
  let output: number | 'pipe' = 'pipe'
  if (kind === 'pipe') {
    execFileSync('mkfifo', [`${logPath}.fifo`])
    const fifo = openSync(`${logPath}.fifo`, constants.O_RDWR)
    afterTest(() => closeSync(fifo))
    output = fifo
  }
  const entry = pathToFileURL(join(dirname(bin), 'index.js')).href
  const args =
    host === '--processes'
      ? [bin, 'start', '--data', dataPath, '--http', httpAddress, '--peer', peerAddress, '--init', '--processes', '2']
      : ['--input-type=module', '-e', EMBEDDING, entry, dataPath, httpAddress, peerAddress]
  // The output is full before the node writes its first line.
  const script = 'timeout 1 cat /dev/zero; exec "$0" "$@" 2>&1'
  const child = spawn('sh', ['-c', script, process.execPath, ...args], { stdio: ['ignore', output, 'ignore'] })
  const exited = once(child, 'exit')
  afterTest(() => void child.kill('SIGKILL'))

  const members = host === '--processes' ? 2 : 1
  const hasAll = async () => (await node.isReady()) && (await node.json('/v1/admin/nodes')).nodes.length === members
  await eventually('all processes', hasAll, 60_000)
  await put(node.url, 'key', 'value')
  child.kill('SIGTERM')
  expect(await exited).toEqual([0, null])
})

test("a node whose heap reached V8's limit says so, before and after its restart", async () => {
  const node = await newNode({ name: 'node', flags: ['--init'] })
  const leak = 'process.on("SIGUSR2", () => { for (const all = []; ; ) all.push(new Array(1e5).fill(0.5)) })'
  node.runtimeFlags = ['--max-old-space-size=128', '--import', `data:text/javascript,${leak}`]
  node.start()
  await node.waitUntilReady()
  await node.end('SIGUSR2')
  expect(await cordillera(node, 'doctor', '--data', node.dataPath)).toMatchObject(printed(3, /OUT_OF_MEMORY.*V8/s))
  expect(statSync(join(node.dataPath, 'run', 'fatal-error')).mode & 0o077).toBe(0)
  node.start()
  await node.waitUntilReady()
  expect(await cordillera(node, 'doctor')).toMatchObject(printed(2, /OUT_OF_MEMORY.*V8/s))
  expect((await node.metrics()).get('cordillera_out_of_memory_kills')).toBe(1)
})
