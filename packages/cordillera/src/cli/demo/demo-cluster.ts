import { Agent, type IncomingMessage } from 'node:http'
import { createServer } from 'node:net'
import { buffer } from 'node:stream/consumers'
import type { RebalanceStatus } from '@cordillera/api'
import { CordilleraError, conflict, ignoreCoded, Semaphore, unavailable } from '@cordillera/base'
import { invalidConfig, makeDirectory } from '@cordillera/runtime'
import { problemError } from '../http/api-client.js'
import { directRequest } from '../http/direct-request.js'
import { DemoNode, type DemoNodeOptions } from './demo-node.js'

export const HOST = '127.0.0.1'
/** Each node is a process on this machine, with its own memory and ports. */
export const NODES_MAX = 9
/** Far above a request's default timeout, so that only a frozen node runs into it. */
const SILENCE_MS = 30_000
const ETCD_PORT = 2379

export interface DemoClusterOptions extends Omit<DemoNodeOptions, 'number' | 'http' | 'args'> {
  readonly httpPort: number
  readonly peerPort: number
  readonly etcdPort: number
  readonly logLevel: string
  readonly insecure?: boolean
}

export interface DemoRequest {
  readonly method?: string
  /** A string is sent as it is, and an object as JSON. */
  readonly body?: string | object
  readonly signal?: AbortSignal
  /** By default the node that has been up for the longest time. */
  readonly node?: DemoNode | undefined
}

/** The processes of the demo, and a client for them. */
export class DemoCluster {
  readonly nodes: DemoNode[] = []
  readonly #options: DemoClusterOptions
  readonly #agent = new Agent({ keepAlive: true })
  readonly #adding = new Semaphore(1)
  #hasStarted = false
  #isStopping = false

  constructor(options: DemoClusterOptions) {
    this.#options = options
  }

  /** The nodes with a process. Ready ones come first, and among them the oldest. */
  get running(): DemoNode[] {
    const running = this.nodes.filter((node) => node.isRunning)
    return running.sort((a, b) => Number(b.isReady) - Number(a.isReady) || a.startedMs - b.startedMs)
  }

  /** Creates the first nodes, but does not start them. */
  async create(count: number): Promise<void> {
    for (let i = 0; i < count; i++) await this.#checkPorts(i)
    const firstPeer = `${HOST}:${this.#options.peerPort}`
    for (let i = 0; i < count; i++) {
      this.#create(i === 0 ? ['--init', '--initial-nodes', String(count)] : ['--join', firstPeer])
    }
  }

  /**
   * Starts the first nodes, and waits until they are ready. A new cluster assigns ids in the order
   * of joining, so its nodes join one by one. Node N then has the Nth ports and `node-N.log`.
   */
  async start(isNew: boolean, signal: AbortSignal): Promise<void> {
    // The next run counts these directories, even if this one is interrupted.
    for (const node of this.nodes) await makeDirectory(node.dataPath)
    for (const node of this.nodes) {
      if (signal.aborted) return
      node.start()
      const isAwaited = isNew && node !== this.nodes[0] && node !== this.nodes.at(-1)
      if (isAwaited) await node.until('in touch with node 1', () => this.#hasPlace(node), signal)
    }
    await Promise.all(this.nodes.map((node) => node.until('ready', () => node.isReady || !node.isRunning, signal)))
    this.#hasStarted = true
  }

  /**
   * Resolves once the status of rebalancing includes the new node, so that `wait balanced` waits
   * for its share. If the node of an earlier call has not joined, this one continues with it.
   */
  add(signal: AbortSignal): Promise<DemoNode> {
    return this.#adding.run(async () => {
      if (!this.#hasStarted) throw unavailable('the demo is still starting')
      const node = this.nodes.find(({ nodeId }) => nodeId === undefined) ?? (await this.#createJoiner())
      node.start()
      await node.until('a member', () => this.#isInStatus(node, signal), signal)
      signal.throwIfAborted()
      return node
    })
  }

  async stop(): Promise<void> {
    this.#isStopping = true
    this.#agent.destroy()
    await Promise.all(this.nodes.map((node) => node.stop()))
  }

  /** Resolves to the body of a successful answer. Rejects with a coded error otherwise. */
  async send(
    path: string,
    { method = 'GET', body, signal, node = this.running[0] }: DemoRequest = {},
  ): Promise<string> {
    if (node === undefined) throw noNodeRuns()
    const options = { method, agent: this.#agent, timeout: SILENCE_MS, ...(signal && { signal }) }
    const sent = directRequest(`http://${node.http}${path}`, options).on('timeout', () => sent.destroy())
    const exchange = async () => {
      const response = await new Promise<IncomingMessage>((resolve, reject) => {
        sent.on('response', resolve).on('error', reject)
        sent.end(typeof body === 'object' ? JSON.stringify(body) : body)
      })
      return { status: response.statusCode!, bytes: await buffer(response) }
    }
    const { status, bytes } = await exchange().catch((cause) => {
      throw new CordilleraError('OUTCOME_UNKNOWN', { detail: `no answer from ${node.http}`, cause })
    })
    if (status >= 300) throw problemError(status, bytes)
    return bytes.toString('utf8')
  }

  async json<T>(path: string, options?: DemoRequest): Promise<T> {
    return JSON.parse(await this.send(path, options))
  }

  #hasPlace(node: DemoNode): Promise<boolean> {
    const { failure } = this.nodes[0]!
    return failure === undefined ? node.hasReachedBootstrapNode() : Promise.reject(failure)
  }

  async #isInStatus({ nodeId }: DemoNode, signal: AbortSignal): Promise<boolean> {
    if (nodeId === undefined) return false
    const status = await this.json<RebalanceStatus>('/v1/admin/rebalance', { signal }).catch(ignoreCoded)
    return status?.nodes.some((node) => node.nodeId === nodeId && node.state !== 'down') === true
  }

  async #createJoiner(): Promise<DemoNode> {
    const count = this.nodes.length
    if (count >= NODES_MAX) throw conflict(`the demo runs at most ${NODES_MAX} nodes`)
    await this.#checkPorts(count)
    if (this.#isStopping) throw conflict('the demo is stopping')
    return this.#create(['--join', this.nodes.map((_, i) => `${HOST}:${this.#options.peerPort + i}`).join()])
  }

  #create(bootstrapFlags: readonly string[]): DemoNode {
    const { httpPort, peerPort, etcdPort, logLevel, insecure } = this.#options
    const i = this.nodes.length
    const addresses = ['--peer', `${HOST}:${peerPort + i}`, '--etcd', `${HOST}:${etcdPort + i}`]
    const args = [...addresses, '--log-level', logLevel, ...(insecure ? ['--insecure'] : []), ...bootstrapFlags]
    const node = new DemoNode({ ...this.#options, number: i + 1, http: `${HOST}:${httpPort + i}`, args })
    this.nodes.push(node)
    return node
  }

  async #checkPorts(index: number): Promise<void> {
    await checkPort(this.#options.httpPort + index, '--http-port')
    await checkPort(this.#options.peerPort + index, '--peer-port')
    await checkPort(this.#options.etcdPort + index, '--etcd-port')
  }
}

/** Prefers the port that `etcdctl` tries by default. A running etcd must not stop the demo. */
export async function chooseEtcdPort(): Promise<number> {
  for (let first = ETCD_PORT; first < ETCD_PORT + 1_000; first += 100) {
    const checks = await Promise.allSettled(Array.from({ length: NODES_MAX }, (_, i) => checkPort(first + i, '')))
    if (checks.every(({ status }) => status === 'fulfilled')) return first
  }
  return ETCD_PORT
}

export function noNodeRuns(): CordilleraError {
  return new CordilleraError('UNAVAILABLE', { detail: 'no node of the demo answers; start one' })
}

export function portError(port: number, flag: string, cause: NodeJS.ErrnoException): CordilleraError {
  const reason = cause.code === 'EADDRINUSE' ? 'is in use by another process' : `cannot be used (${cause.code})`
  return invalidConfig(`port ${port} ${reason}; choose other ports with ${flag}`, cause)
}

function checkPort(port: number, flag: string): Promise<void> {
  return new Promise((resolve, reject) => {
    const probe = createServer()
    probe.once('error', (cause) => reject(portError(port, flag, cause)))
    probe.listen({ host: HOST, port, exclusive: true }, () => probe.close(() => resolve()))
  })
}
