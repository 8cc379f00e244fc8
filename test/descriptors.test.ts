import { execFile } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { Agent } from 'node:http'
import { connect } from 'node:net'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { open } from 'cordillera'
import { expect, test } from 'vitest'
import { send } from './support/http-client.ts'
import { afterTest, newNode, scratchDirectory } from './support/scratch.ts'

/** Connections, the log and the state database compete for these file descriptors. */
const OPEN_FILES_MAX = 400

test('a node can open log segments with 500 idle connections to each port', async () => {
  const flags = ['--init', '--initial-ranges', '1']
  const node = await newNode({ name: 'few-files', flags, openFilesMax: OPEN_FILES_MAX })
  node.start()
  await node.waitUntilReady()
  const addresses = [node.httpAddress, node.peerAddress]
  await Promise.all(addresses.flatMap((address) => Array.from({ length: 500 }, () => openIdle(address))))
  const agent = new Agent({ keepAlive: true })
  afterTest(() => agent.destroy())
  // Write more than one 64 MiB segment.
  const value = Buffer.alloc(1 << 20)
  for (let i = 0; i < 72; i++) {
    const { status } = await send(node.url, `/v1/kv/${i}`, { method: 'PUT', body: value, agent })
    expect(status).toBe(204)
  }
  expect(node.isRunning).toBe(true)
})

test('writes say why they wait, and resume after an application frees its file descriptors', async () => {
  const { stdout, stderr } = await runWithLimit('few-descriptors')
  expect(stdout).toBe('no descriptor is left\n60 written, 1048576 bytes read\n')
  expect(stderr).toMatch(/CORDILLERA_WAITING.*too many open files/)
})

test('at the limit of open files, open() fails and releases everything, and close() ends', async () => {
  const { stdout } = await runWithLimit('open-at-file-limit')
  expect(stdout).toBe('TOO_MANY_OPEN_FILES opened 1 2\n')
})

test.runIf(process.platform === 'linux')('a child process inherits no table, whose space it would keep', async () => {
  const db = open<string, Buffer>(scratchDirectory(), { valueEncoding: 'buffer' })
  afterTest(() => db.close())
  await db.put('key', randomBytes(1 << 20))
  await db.compactRange({ prefix: '' })
  const filesOf = async (pid: number | 'self') => (await promisify(execFile)('ls', ['-l', `/proc/${pid}/fd`])).stdout
  expect(await filesOf(process.pid)).toContain('.ldb')
  expect(await filesOf('self')).not.toContain('.ldb')
})

function runWithLimit(name: string) {
  const script = fileURLToPath(new URL(`support/${name}.ts`, import.meta.url))
  const command = `ulimit -n ${OPEN_FILES_MAX}; exec "$0" "$@"`
  const running = promisify(execFile)('bash', ['-c', command, process.execPath, script, scratchDirectory()])
  afterTest(() => void running.child.kill('SIGKILL'))
  return running
}

/** Resolves once the connection is accepted or closed. */
function openIdle(address: string): Promise<void> {
  const [host, port] = address.split(':')
  const socket = connect({ host: host!, port: Number(port) })
  afterTest(() => void socket.destroy())
  return new Promise((resolve) => {
    socket.on('connect', resolve)
    socket.on('close', () => resolve())
    socket.on('error', () => resolve())
  })
}
