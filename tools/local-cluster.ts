import { type ChildProcess, execFile, spawn } from 'node:child_process'
import { closeSync, existsSync, mkdirSync, openSync, readFileSync } from 'node:fs'
import type { IncomingMessage } from 'node:http'
import { request } from 'node:https'
import { createServer } from 'node:net'
import { join } from 'node:path'
import { buffer } from 'node:stream/consumers'
import { setTimeout as pause } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import type * as api from '@cordillera/api'
import { ROOT } from './paths.ts'

/**
 * Runs real nodes on loopback for tests and benchmarks, using the built command line.
 *
 * No node outlives its parent. A normal exit kills the nodes. If the parent crashes, their IPC
 * channels close and they shut down.
 */

export const bin = fileURLToPath(new URL('packages/cordillera/dist/bin.js', ROOT))

const running = new Set<ChildProcess>()
process.on('exit', () => {
  for (const child of running) child.kill('SIGKILL')
})

/** `getconf CLK_TCK`, which is 100 on every Linux that Node.js supports. */
const PROC_TICKS_PER_SECOND = 100
const START_TIMEOUT_MS = 30_000
/** Faster polling takes CPU time from the nodes that are starting. */
const READY_POLL_MS = 100

export interface Exit {
  code: number | null
  signal: NodeJS.Signals | null
}

export interface NodeOptions {
  name: string
  /** Holds the node's data directory and output file. */
  directory: string
  /** An address of the machine. Default: 127.0.0.1. */
  host?: string
  httpPort: number
  peerPort: number
  /** Turns the etcd API on. */
  etcdPort?: number | undefined
  /** For `cordillera start`. */
  flags?: readonly string[]
  /** For Node.js. */
  runtimeFlags?: readonly string[]
  /** The command of another build. */
  bin?: string | undefined
  /** For `ulimit -n`. */
  openFilesMax?: number
  /** A directory from {@link createCerts}. Turns TLS on. */
  certs?: string | undefined
}

export interface ClusterOptions extends Pick<NodeOptions, 'directory' | 'flags' | 'runtimeFlags' | 'bin'> {
  nodes?: number
  initialRanges?: number | undefined
  tls?: boolean
  etcd?: boolean
}

export interface FetchOptions {
  method?: string
  headers?: Record<string, string>
  body?: string
  signal?: AbortSignal
  tlsDir?: string
  origin?: string
}

/** The body of the answer to a GET request, by path. */
interface Bodies {
  '/v1/admin/cluster': api.ClusterInfo
  '/v1/admin/doctor': api.Info<typeof api.DiagnosisSchema>
  '/v1/admin/nodes': api.Info<typeof api.NodesSchema>
  '/v1/admin/operators': api.Info<typeof api.OperatorsSchema>
  '/v1/admin/overview': api.Overview
  '/v1/admin/ranges': api.RangesPage
  '/v1/admin/rebalance': api.RebalanceStatus
  '/v1/admin/recovery': api.LostRanges
  '/v1/admin/upgrade': api.UpgradeInfo
  [path: `/v1/admin/nodes/${number}`]: api.Info<typeof api.NodesSchema>
  [path: `/v1/admin/ranges/${number}` | `/v1/admin/ranges?${string}`]: api.RangesPage
  [path: `/v1/admin/ranges/${number}/explain`]: api.Info<typeof api.ExplanationSchema>
  [path: `/v1/kv?${string}`]: api.ScanAnswer
  [path: `/v1/locks?${string}`]: api.LockInfo
}

/** A node that can be stopped and restarted with the same directory and ports. */
export class NodeProcess {
  certs: string | undefined
  bin: string
  openFilesMax: number | undefined
  name: string
  dataPath: string
  logPath: string
  httpAddress: string
  peerAddress: string
  url: string
  /** Empty without the etcd API. */
  etcdAddress: string
  etcdUrl: string
  flags: readonly string[]
  runtimeFlags: readonly string[]
  /** A command that prepares the process, and then executes its arguments. */
  launcher: string[] = []
  child: ChildProcess | undefined
  /** Resolves when the latest process exits. */
  exited: Promise<Exit> = Promise.resolve({ code: null, signal: null })

  constructor({
    name,
    directory,
    host = '127.0.0.1',
    httpPort,
    peerPort,
    etcdPort,
    flags = [],
    runtimeFlags = [],
    bin: command = bin,
    openFilesMax,
    certs,
  }: NodeOptions) {
    this.certs = certs
    this.bin = command
    this.openFilesMax = openFilesMax
    this.name = name
    this.dataPath = join(directory, name)
    this.logPath = join(directory, `${name}.log`)
    this.httpAddress = `${host}:${httpPort}`
    this.peerAddress = `${host}:${peerPort}`
    this.url = `${certs === undefined ? 'http' : 'https'}://${this.httpAddress}`
    this.etcdAddress = etcdPort === undefined ? '' : `${host}:${etcdPort}`
    this.etcdUrl = this.url.replace(this.httpAddress, this.etcdAddress)
    this.flags = flags
    this.runtimeFlags = runtimeFlags
    mkdirSync(directory, { recursive: true })
  }

  get isRunning() {
    return this.child !== undefined
  }

  /** Throws if the node is not running. */
  get pid() {
    const pid = this.child?.pid
    if (pid === undefined) throw new Error(`${this.name} is not running\n${this.log()}`)
    return pid
  }

  /** Starts the process; see {@link waitUntilReady}. */
  start(flags = this.flags) {
    if (this.child !== undefined) throw new Error(`${this.name} is already running`)
    const addresses = ['--http', this.httpAddress, '--peer', this.peerAddress]
    if (this.etcdAddress !== '') addresses.push('--etcd', this.etcdAddress)
    const output = openSync(this.logPath, 'a')
    const tls = this.certs === undefined ? [] : ['--tls-dir', join(this.certs, 'node')]
    const command = [this.bin, 'start', '--data', this.dataPath, ...addresses, ...tls, ...flags]
    const program = [process.execPath, ...this.runtimeFlags, ...command]
    const limit =
      this.openFilesMax === undefined ? [] : ['bash', '-c', `ulimit -n ${this.openFilesMax}; exec "$0" "$@"`]
    const [file = '', ...rest] = [...this.launcher, ...limit, ...program]
    const child = spawn(file, rest, {
      stdio: ['ignore', output, output, 'ipc'],
      env: nodeEnvironment(),
    })
    closeSync(output)
    running.add(child)
    this.child = child
    this.exited = new Promise((resolve) => {
      child.once('exit', (code, signal) => {
        running.delete(child)
        if (this.child === child) this.child = undefined
        resolve({ code, signal })
      })
    })
    child.unref()
    child.channel?.unref()
  }

  /** Sends a signal and waits for the process to exit. */
  end(signal: NodeJS.Signals) {
    const { child, exited } = this
    // Keep the parent alive until the child has exited.
    child?.ref()
    child?.kill(signal)
    return exited
  }

  kill() {
    return this.end('SIGKILL')
  }

  /** Shuts the node down gracefully. */
  stop() {
    if (process.platform !== 'win32') return this.end('SIGTERM')
    // On Windows, every signal kills.
    this.child?.ref()
    if (this.child?.connected) this.child.disconnect()
    return this.exited
  }

  /** Polls `/readyz`. Throws with the node's output if it exits or takes too long. */
  async waitUntilReady(timeoutMs = START_TIMEOUT_MS) {
    const deadlineMs = performance.now() + timeoutMs
    while (!(await this.isReady())) {
      if (!this.isRunning) throw new Error(`${this.name} exited during start-up\n${this.log()}`)
      if (performance.now() > deadlineMs)
        throw new Error(`${this.name} is not ready after ${timeoutMs} ms\n${this.log()}`)
      await pause(READY_POLL_MS)
    }
  }

  /** Like the global `fetch`. With TLS, it acts as the administrator unless `tlsDir` is given. */
  async fetch(
    path: string,
    { tlsDir = this.certs && join(this.certs, 'admin'), origin = this.url, ...options }: FetchOptions = {},
  ): Promise<Response> {
    if (tlsDir === undefined) return fetch(origin + path, options)
    const sent = request(origin + path, { ...options, ...tlsOptions(tlsDir) })
    const answer = await new Promise<IncomingMessage>((resolve, reject) =>
      sent.on('response', resolve).on('error', reject).end(options.body),
    )
    const body = await buffer(answer)
    return new Response(body.length === 0 ? null : body, {
      status: answer.statusCode!,
      headers: answer.headers as Record<string, string>,
    })
  }

  async isReady() {
    try {
      const statusOf = async (path: string) => {
        const response = await this.fetch(path, { signal: AbortSignal.timeout(2_000) })
        await response.arrayBuffer()
        return response.status
      }
      const status = await statusOf('/readyz?ranges=all')
      // Older builds, which benchmarks compare with, refuse the query and always check all ranges.
      return (status === 400 ? await statusOf('/readyz') : status) === 200
    } catch {
      return false
    }
  }

  /** The parsed body of an answer. Name its type for a request that {@link Bodies} lacks. */
  json<Path extends keyof Bodies>(path: Path): Promise<Bodies[Path]>
  json<Body>(path: string, init?: FetchOptions): Promise<Body>
  async json(path: string, init: FetchOptions = {}): Promise<unknown> {
    const response = await this.fetch(path, { signal: AbortSignal.timeout(10_000), ...init })
    if (!response.ok) throw new Error(`${path} of ${this.name}: ${response.status} ${await response.text()}`)
    return response.json()
  }

  /** Looks up the node's id. Ids follow the order of joining, so they may not match the names. */
  async nodeId() {
    const { nodes } = await this.json('/v1/admin/nodes')
    const self = nodes.find((node) => node.httpAddress === this.httpAddress)
    if (self === undefined) throw new Error(`${this.name} is not a member of the cluster`)
    return self.nodeId
  }

  /** Returns the metrics by name. A name includes its labels. */
  async metrics() {
    const response = await this.fetch('/metrics', { signal: AbortSignal.timeout(10_000) })
    return parseMetrics(await response.text())
  }

  cpuSeconds() {
    return cpuSecondsOf(this.pid)
  }

  /** With `--processes`: the id that each process had at its latest start. */
  processPids() {
    const pids: number[] = []
    const starts = readFileSync(this.logPath, 'utf8').matchAll(/"process-started","process":(\d+),"processPid":(\d+)/g)
    for (const [, index, pid] of starts) pids[Number(index)] = Number(pid)
    return pids
  }

  /** Returns the last lines of the node's output, across restarts. */
  log(lines = 30) {
    try {
      return readFileSync(this.logPath, 'utf8').split('\n').slice(-lines).join('\n')
    } catch {
      return ''
    }
  }
}

/** The first node starts with `--init`, the others with `--join`. */
export class LocalCluster {
  readonly nodes: NodeProcess[]

  constructor(nodes: NodeProcess[]) {
    this.nodes = nodes
  }

  /**
   * Assigns directories and ports without starting any node. With `tls`, it also creates
   * certificates, in the directory that each node has as `certs`.
   */
  static async create({
    directory,
    nodes: count = 3,
    initialRanges,
    flags = [],
    runtimeFlags = [],
    bin,
    tls,
    etcd,
  }: ClusterOptions) {
    const certs = tls ? await createCerts(join(directory, 'certs')) : undefined
    const ports = await freePorts(2 * count)
    const etcdPorts = await freePorts(etcd ? count : 0)
    const ranges = initialRanges === undefined ? [] : ['--initial-ranges', `${initialRanges}`]
    const bootstrapAddress = `127.0.0.1:${ports[1]}`
    const nodes = Array.from({ length: count }, (_, i) => {
      const bootstrapFlags =
        i === 0 ? ['--init', '--initial-nodes', `${count}`, ...ranges] : ['--join', bootstrapAddress]
      const [httpPort, peerPort] = ports.slice(2 * i)
      if (httpPort === undefined || peerPort === undefined) throw new Error('too few ports')
      const place = { name: `node-${i + 1}`, directory, httpPort, peerPort, etcdPort: etcdPorts[i] }
      return new NodeProcess({ ...place, flags: [...bootstrapFlags, ...flags], runtimeFlags, bin, certs })
    })
    return new LocalCluster(nodes)
  }

  /** Starts all stopped nodes and waits until every node is ready. */
  async start() {
    for (const node of this.nodes) if (!node.isRunning) node.start()
    await this.waitUntilReady()
  }

  async waitUntilReady(timeoutMs?: number) {
    await Promise.all(this.nodes.map((node) => node.waitUntilReady(timeoutMs)))
  }

  async close() {
    await Promise.all(this.nodes.map((node) => node.kill()))
  }
}

/** Creates nodes that have room for `processesMax` consecutive peer ports each. */
export async function createMachines(options: {
  directory: string
  machines: number
  processesMax: number
  certs?: string
}): Promise<NodeProcess[]> {
  const { directory, machines, processesMax, certs } = options
  const first = await consecutivePorts(machines * (processesMax + 1))
  return Array.from({ length: machines }, (_, i) => {
    const httpPort = first + i * (processesMax + 1)
    return new NodeProcess({ name: `machine-${i + 1}`, directory, httpPort, peerPort: httpPort + 1, certs })
  })
}

/** Runs `cordillera cert create`, and returns the directory. */
export async function createCerts(directory: string) {
  await promisify(execFile)(process.execPath, [bin, 'cert', 'create', directory])
  return directory
}

/** Reads a directory like `certs/admin` as options for `node:tls`. */
export function tlsOptions(tlsDir: string) {
  const read = (name: string) => readFileSync(join(tlsDir, name), 'utf8')
  const ca = read('ca.crt')
  return existsSync(join(tlsDir, 'tls.crt')) ? { ca, cert: read('tls.crt'), key: read('tls.key') } : { ca }
}

/**
 * Finds free loopback ports below the ephemeral range, so that no outgoing connection takes a
 * node's port while the node is down. It returns no port twice, and each test worker has its own
 * ports, because a port that was handed out looks free until its node listens.
 */
export async function freePorts(count: number) {
  const ports: number[] = []
  for (let tries = 0; ports.length < count && tries < LAST_PORT - FIRST_PORT; tries++) {
    const candidate = nextPort
    nextPort = candidate === LAST_PORT ? FIRST_PORT : candidate + 1
    if (await isFree(candidate)) ports.push(candidate)
  }
  if (ports.length < count) throw new Error(`cannot find ${count} free ports from ${FIRST_PORT} to ${LAST_PORT}`)
  return ports
}

/** Returns the first of `count` consecutive free ports. */
export async function consecutivePorts(count: number): Promise<number> {
  const ports = await freePorts(count)
  const [first = 0] = ports
  return ports.every((port, i) => port === first + i) ? first : consecutivePorts(count)
}

const PORTS_PER_WORKER = 3_500
const FIRST_PORT = 18_000 + (Number(process.env.VITEST_POOL_ID ?? 0) % 4) * PORTS_PER_WORKER
const LAST_PORT = FIRST_PORT + PORTS_PER_WORKER - 1
let nextPort = FIRST_PORT + Math.floor(Math.random() * PORTS_PER_WORKER)

function isFree(port: number): Promise<boolean> {
  return new Promise((resolve) => {
    const server = createServer()
    server.once('error', () => resolve(false))
    server.listen({ host: '127.0.0.1', port, exclusive: true }, () => server.close(() => resolve(true)))
  })
}

/** Returns the user and system CPU time of a process. Linux only. */
export function cpuSecondsOf(pid: number) {
  const stat = readFileSync(`/proc/${pid}/stat`, 'utf8')
  // The second field is the program name in parentheses, and may contain spaces.
  const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ')
  return (Number(fields[11]) + Number(fields[12])) / PROC_TICKS_PER_SECOND
}

/** Keeps the caller's environment from configuring the nodes. */
function nodeEnvironment() {
  return Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith('CORDILLERA_')))
}

export function parseMetrics(text: string) {
  const metrics = new Map<string, number>()
  for (const [, name, value] of text.matchAll(/^([a-z_][a-z0-9_]*(?:\{.*\})?) ([0-9.eE+-]+)$/gm))
    metrics.set(name!, Number(value))
  return metrics
}
