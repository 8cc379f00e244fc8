import { mkdir, readdir } from 'node:fs/promises'
import { createServer } from 'node:net'
import { join, relative, resolve } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { CordilleraError } from '@cordillera/base'
import { type demoSettings, invalidConfig, type SettingValues } from '@cordillera/runtime'
import type { CommandIo } from './command-context.js'
import { DemoNode } from './demo-node.js'

const HOST = '127.0.0.1'
const NODES = 3
const DEFAULT_DATA = join('data', 'demo')
const READY_TIMEOUT_MS = 60_000
const READY_POLL_MS = 100

/** Runs a local cluster with one process per node. Its data survives between runs. */
export async function runDemo(settings: SettingValues<typeof demoSettings>, io: CommandIo): Promise<void> {
  const root = resolve(settings.data ?? DEFAULT_DATA)
  const count = await nodeCount(root, settings.nodes)
  for (let i = 0; i < count; i++) {
    await checkPort(settings.httpPort + i, '--http-port')
    await checkPort(settings.peerPort + i, '--peer-port')
  }
  await mkdir(root, { recursive: true })
  const firstPeer = `${HOST}:${settings.peerPort}`
  const nodes = Array.from({ length: count }, (_, i) => {
    const founding = i === 0 ? ['--init', '--initial-nodes', String(count)] : ['--join', firstPeer]
    return new DemoNode({
      number: i + 1,
      root,
      http: `${HOST}:${settings.httpPort + i}`,
      args: ['--peer', `${HOST}:${settings.peerPort + i}`, '--log-level', settings.logLevel, ...founding],
      environment: io.environment,
      print: (text) => io.out(`${text}\n`),
    })
  })
  const stopped = stopOnSignal(nodes, io)
  io.out(`Starting ${count} nodes in ${displayPath(root)} …\n`)
  for (const node of nodes) node.start()
  try {
    await Promise.race([Promise.all(nodes.map(untilReady)), stopped])
  } catch (error) {
    await Promise.all(nodes.map((node) => node.stop()))
    throw error
  }
  if (nodes.every((node) => node.isRunning)) io.out(welcome(nodes, root))
  await Promise.race([stopped, Promise.all(nodes.map((node) => node.ended))])
  await Promise.all(nodes.map((node) => node.stop()))
}

async function nodeCount(root: string, wanted: number | undefined): Promise<number> {
  const names = await readdir(root).catch(() => [])
  const found = names.filter((name) => /^node-\d+$/.test(name)).length
  if (found > 0 && wanted !== undefined && wanted !== found) {
    throw invalidConfig(
      `${displayPath(root)} holds a cluster of ${found} nodes: leave out --nodes, or use another --data`,
    )
  }
  return found > 0 ? found : (wanted ?? NODES)
}

function checkPort(port: number, flag: string): Promise<void> {
  return new Promise((resolve, reject) => {
    const probe = createServer()
    probe.once('error', (cause: NodeJS.ErrnoException) => {
      const reason = cause.code === 'EADDRINUSE' ? 'is in use by another process' : `cannot be used (${cause.code})`
      const detail = `port ${port} ${reason}; choose other ports with ${flag}`
      reject(invalidConfig(detail, cause))
    })
    probe.listen({ host: HOST, port, exclusive: true }, () => probe.close(() => resolve()))
  })
}

async function untilReady(node: DemoNode): Promise<void> {
  const deadlineMs = performance.now() + READY_TIMEOUT_MS
  while (performance.now() < deadlineMs) {
    if (node.failure !== undefined) throw node.failure
    const answer = await fetch(`http://${node.http}/readyz`).catch(() => undefined)
    await answer?.arrayBuffer().catch(() => undefined)
    if (answer?.status === 200) return node.onReady()
    await delay(READY_POLL_MS)
  }
  throw new CordilleraError('UNAVAILABLE', {
    detail: `node ${node.number} is not ready after ${READY_TIMEOUT_MS / 1000} s; see ${displayPath(node.logPath)}`,
  })
}

/** Resolves once a signal has stopped all nodes. A second signal kills them. */
function stopOnSignal(nodes: readonly DemoNode[], io: CommandIo): Promise<void> {
  return new Promise((resolve) => {
    let isStopping = false
    const onSignal = (): void => {
      if (isStopping) {
        for (const node of nodes) node.kill()
        process.exit(1)
      }
      isStopping = true
      io.out('\nStopping …\n')
      void Promise.all(nodes.map((node) => node.stop())).then(() => resolve())
    }
    for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) process.on(signal, onSignal)
  })
}

function welcome(nodes: readonly DemoNode[], root: string): string {
  const [first, second = first, third = second] = nodes.map((node) => `http://${node.http}`)
  const list = nodes.map(
    (node) => `  node ${node.number}  http://${node.http}  pid ${node.pid}  ${displayPath(node.logPath)}`,
  )
  return `
Ready. ${nodes.length} nodes, with data in ${displayPath(root)}:
${list.join('\n')}

Try:
  curl -X PUT --data-binary 'world' ${first}/v1/kv/hello
  curl ${second}/v1/kv/hello
  curl '${third}/v1/kv?prefix=h'
  curl ${first}/v1/admin/cluster

Kill a node (kill -9 ${nodes.at(-1)?.pid}) and try again. It restarts after a moment. Ctrl-C stops all nodes.
`
}

function displayPath(path: string): string {
  const short = relative(process.cwd(), path)
  return short === '' || short.startsWith('..') ? path : short
}
