import { spawn } from 'node:child_process'
import { readdir } from 'node:fs/promises'
import { join, relative, resolve } from 'node:path'
import { type CordilleraError, silentLogger } from '@cordillera/base'
import {
  type demoSettings,
  invalidConfig,
  makeDirectory,
  type SettingValues,
  SocketOwnerGuard,
} from '@cordillera/runtime'
import type { CommandIo } from '../command-context.js'
import { COMMAND_SCRIPT } from '../package-files.js'
import { onHangUp } from '../signals.js'
import { chooseEtcdPort, DemoCluster, HOST, NODES_MAX } from './demo-cluster.js'
import { DemoLoad } from './demo-load.js'
import type { DemoNode } from './demo-node.js'
import { DemoServer } from './demo-server.js'
import { DemoTour } from './demo-tour.js'

/** The smallest cluster that survives the loss of a node. */
const NODES = 3
const DEFAULT_DATA = join('data', 'demo')

/** Runs a local cluster with one process per node. Its data survives between runs. */
export async function runDemo(settings: SettingValues<typeof demoSettings>, io: CommandIo): Promise<void> {
  const root = resolve(settings.data ?? DEFAULT_DATA)
  const found = await countNodes(root, settings.nodes)
  const count = found > 0 ? found : (settings.nodes ?? NODES)
  const print = (text: string): void => io.out(`${text}\n`)
  const ending = new AbortController()
  let isReady = false
  const onFailure = (error: CordilleraError): void => {
    if (isReady) print(`${error.message}; it stays down`)
    if (cluster.nodes.every(({ failure }) => failure !== undefined)) ending.abort()
  }
  const etcdPort = settings.etcdPort ?? (await chooseEtcdPort())
  const { environment } = io
  const cluster = new DemoCluster({ ...settings, etcdPort, bin: COMMAND_SCRIPT, root, environment, print, onFailure })
  const load = new DemoLoad(cluster)
  const tour = new DemoTour({ cluster, load, root, print, isWaiting: found === 0 && count === NODES })
  await cluster.create(count)
  await makeDirectory(root, 0o777)
  const loopbackGuard = settings.insecure ? undefined : await SocketOwnerGuard.open(silentLogger)
  const server = new DemoServer({ cluster, load, tour, loopbackGuard })
  const ended = new Promise((resolve) => ending.signal.addEventListener('abort', resolve))
  endOnSignal(cluster, ending, io)
  print(`Starting ${count} nodes in ${displayPath(root)} …`)
  try {
    const { consolePort, httpPort } = settings
    const port = await server.listen(consolePort ?? httpPort + NODES_MAX + 1, consolePort !== undefined)
    await cluster.start(found === 0, ending.signal)
    if (ending.signal.aborted) return
    isReady = true
    await tour.restoreSettings()
    if (ending.signal.aborted) return
    const url = `http://${HOST}:${port}/console/`
    io.out(welcome(cluster.nodes, root, url, etcdPort))
    server.allowChanges()
    if (settings.open) openBrowser(url, io)
    await ended
  } finally {
    server.close()
    await loopbackGuard?.close()
    await tour.close()
    load.stop()
    await cluster.stop()
  }
}

async function countNodes(root: string, wanted: number | undefined): Promise<number> {
  const names = await readdir(root).catch(() => [])
  const found = names.filter((name) => /^node-\d+$/.test(name)).length
  if (found > 0 && wanted !== undefined && wanted !== found) {
    throw invalidConfig(
      `${displayPath(root)} holds a cluster of ${found} nodes: leave out --nodes, or use another --data`,
    )
  }
  return found
}

/** A second signal kills the nodes. */
function endOnSignal(cluster: DemoCluster, ending: AbortController, io: CommandIo): void {
  const onSignal = (): void => {
    if (ending.signal.aborted) {
      for (const node of cluster.nodes) node.halt()
      process.exit(1)
    }
    io.out('\nStopping …\n')
    ending.abort()
  }
  for (const signal of ['SIGINT', 'SIGTERM'] as const) process.on(signal, onSignal)
  onHangUp(() => ending.abort())
  // On Windows, this is the only way for a parent process to ask for an orderly stop.
  process.on('disconnect', () => ending.abort())
  process.channel?.unref()
}

/** Does nothing without a desktop, where `xdg-open` could start a browser in this terminal. */
function openBrowser(url: string, { environment }: CommandIo): void {
  const { BROWSER, DISPLAY, WAYLAND_DISPLAY } = environment
  const ofDesktop = { darwin: 'open', win32: 'explorer' }[process.platform as string]
  const command = BROWSER || ofDesktop || ((DISPLAY || WAYLAND_DISPLAY) && 'xdg-open')
  if (!command) return
  // The address has been printed, so a failure needs no message.
  spawn(command, [url], { stdio: 'ignore', detached: true })
    .on('error', () => {})
    .unref()
}

function welcome(nodes: readonly DemoNode[], root: string, consoleUrl: string, etcdPort: number): string {
  const [first, second = first, third = second] = nodes.map((node) => `http://${node.http}`)
  const list = nodes.map(
    (node) => `  node ${node.nodeId}  http://${node.http}  pid ${node.pid}  ${displayPath(node.logPath)}`,
  )
  // The shells of Windows differ in their quotes, and PowerShell has a `curl` of its own.
  const [curl, quote, kill] =
    process.platform === 'win32' ? ['curl.exe', '"', 'taskkill /f /pid'] : ['curl', "'", 'kill -9']
  const quoted = (text: string): string => quote + text + quote
  return `
Ready. ${nodes.length} nodes, with data in ${displayPath(root)}:
${list.join('\n')}

Console: ${consoleUrl}

Try:
  ${curl} -X PUT --data-binary ${quoted('world')} ${first}/v1/kv/hello
  ${curl} ${second}/v1/kv/hello
  ${curl} ${quoted(`${third}/v1/kv?prefix=h`)}
  ${curl} ${first}/v1/admin/cluster

The nodes also serve the experimental etcd API, from port ${etcdPort} upward:
  etcdctl --endpoints ${HOST}:${etcdPort} put hello world

Run a load test on nine ranges, and watch it in the console. If you adapt it, note that [<id>] works
neither in a body nor at the very end of a URL:
  npx cordillera range scatter A G M S a g m s --endpoint ${first}
  npx autocannon -c 64 -d 120 -m PUT -b world -I ${quoted(`${first}/v1/kv/[<id>].txt`)}

Kill a node (${kill} ${nodes.at(-1)?.pid}) and try again. It restarts after a moment. Ctrl-C stops all nodes.
`
}

function displayPath(path: string): string {
  const short = relative(process.cwd(), path)
  return short === '' || short.startsWith('..') ? path : short
}
