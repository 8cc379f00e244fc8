import type { ChildProcess } from 'node:child_process'
import { readFileSync, rmdirSync } from 'node:fs'
import { Agent } from 'node:https'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { createSecureContext } from 'node:tls'
import type { HashesSchema, Info, NodesSchema, OperatorAnswerSchema } from '@cordillera/api'
import type { ErrorCode } from 'cordillera'
import { type FetchOptions, LocalCluster, type NodeProcess, tlsOptions } from '../local-cluster.ts'
import { createMemoryGroup } from '../memory-group.ts'
import type { SKIPPED } from './outcome-counter.ts'

const LIMIT_BYTES = 2 ** 30
/** Nothing has to be fast. The soak only gives up on something that takes this long. */
const WAIT_TIMEOUT_MS = 180_000
/** Each node runs with its own group id, so that the firewall can tell whose packet it sees. */
export const gidOf = (index: number) => 61_000 + index

export type OnViolation = (text: string) => void
export type OperatorAnswer = Info<typeof OperatorAnswerSchema>
export type AskOptions = FetchOptions & { timeoutMs?: number }
export type CodedError = Error & { code?: Code | undefined }
/** The codes of the library, and those that only the workloads use. */
export type Code = ErrorCode | typeof SKIPPED | 'LEASE_NOT_FOUND'
type Falsy = false | null | undefined

export const codedError = (code: Code | undefined, message: string) => Object.assign(new Error(message), { code })

/** Polls until `check` returns something true. On a timeout, its last error is the cause. */
export async function until<T>(what: string | (() => string), check: () => T | Falsy | Promise<T | Falsy>): Promise<T> {
  let cause: unknown
  for (const endMs = performance.now() + WAIT_TIMEOUT_MS; performance.now() < endMs; await pause(250)) {
    try {
      const found = await check()
      if (found) return found
    } catch (error) {
      cause = error
    }
  }
  throw new Error(`Waited ${WAIT_TIMEOUT_MS / 1_000} s in vain for ${typeof what === 'string' ? what : what()}.`, {
    cause,
  })
}

/** Like `promise`, but fails if it hangs. */
export async function within<T>(what: string, promise: Promise<T>) {
  let hasSettled = false
  const settled = promise.finally(() => (hasSettled = true))
  return Promise.race([settled, until(what, () => hasSettled)]).then(() => settled)
}

/** Five nodes with TLS, each in a control group of 1 GiB. */
export class SoakCluster {
  nodes: NodeProcess[] = []
  peers: string[] = []
  tlsDir: string | undefined
  agent: Agent | undefined
  #groups: string[] = []
  #onViolation
  /** The processes that a fault has ended. */
  #ended = new WeakSet<ChildProcess>()
  #logLinesRead = new Map<NodeProcess, number>()
  #isClosed = false

  constructor(onViolation: OnViolation) {
    this.#onViolation = onViolation
  }

  async start(directory: string) {
    this.nodes = (await LocalCluster.create({ directory, nodes: 5, tls: true, etcd: true })).nodes
    this.peers = this.nodes.map((node) => node.peerAddress)
    this.tlsDir = join(this.nodes[0]!.certs!, 'admin')
    this.agent = new Agent({ keepAlive: true, secureContext: createSecureContext(tlsOptions(this.tlsDir)) })
    for (const [i, node] of this.nodes.entries()) {
      const { path, launcher } = createMemoryGroup(`cordillera-soak-${process.pid}-${i}`, LIMIT_BYTES)
      this.#groups.push(path)
      // Without these, the node would run in a child process, where SIGSTOP would miss it.
      const allocator = ['env', 'MALLOC_MMAP_THRESHOLD_=65536', 'MALLOC_ARENA_MAX=2']
      node.launcher = [...launcher, ...allocator, 'setpriv', '--clear-groups', '--regid', `${gidOf(i)}`]
      node.flags = ['--join', this.peers.join(), '--initial-ranges', '6', '--drain-wait-ms', '500']
    }
    await this.revive()
    for (const node of this.nodes) {
      const limitBytes = await until('metrics', async () => (await node.metrics()).get('cordillera_memory_limit_bytes'))
      if (limitBytes !== LIMIT_BYTES) throw new Error(`${node.name} sees a memory limit of ${limitBytes} bytes.`)
    }
  }

  /** Starts the nodes that are down, and waits until all are ready. */
  async revive() {
    for (const node of this.nodes.filter(({ isRunning }) => !isRunning && !this.#isClosed)) {
      node.start()
      const { child } = node
      void node.exited.then(({ code, signal }) => {
        if (this.#ended.has(child!) || this.#isClosed) return
        this.#onViolation(`${node.name} ended by itself with ${signal ?? code}:\n${node.log(10)}`)
      })
    }
    for (const node of this.nodes) await until(`${node.name} to be ready`, () => this.ask(node, '/readyz?ranges=all'))
  }

  end(node: NodeProcess, signal: NodeJS.Signals) {
    if (node.isRunning) this.#ended.add(node.child!)
    return node.end(signal)
  }

  /** Sends a request as the administrator. An error has the code that the library would give it. */
  async ask(node: NodeProcess, path: string, options: AskOptions = {}) {
    const { timeoutMs = 15_000, ...request } = options
    const sending = { agent: this.agent, signal: AbortSignal.timeout(timeoutMs), ...request }
    const response = await node.fetch(path, sending).catch((error: NodeJS.ErrnoException) => {
      throw codedError(error.code === 'ECONNREFUSED' ? 'UNAVAILABLE' : 'OUTCOME_UNKNOWN', `${path}: ${error.message}`)
    })
    const text = await response.text()
    if (response.ok)
      return { status: response.status, text, version: Number(response.headers.get('etag')?.slice(1, -1)) }
    throw codedError(
      /"code":"(\w+)"/.exec(text)?.[1] as ErrorCode | undefined,
      `${path} on ${node.name}: ${response.status} ${text}`,
    )
  }

  async admin<Answer>(node: NodeProcess, path: string, body?: object, method = body === undefined ? 'GET' : 'POST') {
    return JSON.parse(
      (await this.ask(node, `/v1/admin/${path}`, { method, body: JSON.stringify(body) })).text,
    ) as Answer
  }

  /** A node with a replaced disk has joined with a new id, so the last one at its address counts. */
  async ids(gateway: NodeProcess) {
    const { nodes } = await this.admin<Info<typeof NodesSchema>>(gateway, 'nodes')
    return this.peers.map((peer) => Math.max(...nodes.filter((n) => n.peerAddress === peer).map((n) => n.nodeId)))
  }

  /** Compares the replicas of every range, and reports the errors that the nodes have logged. */
  async audit() {
    const [gateway] = this.nodes
    await until('a scrub of all replicas', async () => {
      const { ranges } = await this.admin<Info<typeof HashesSchema>>(gateway!, 'hash', undefined, 'POST')
      const hashes = ranges.map(({ replicas }) => new Set(replicas.map(({ hash }) => hash)))
      if (hashes.some((found) => found.has(null))) return false
      if (hashes.some(({ size }) => size > 1)) this.#onViolation(`Replicas differ: ${JSON.stringify(ranges)}`)
      return true
    })
    for (const node of this.nodes) {
      const lines = readFileSync(node.logPath, 'utf8').split('\n').slice(0, -1)
      const errors = lines.slice(this.#logLinesRead.get(node)).filter((line) => /"level":"(error|fatal)"/.test(line))
      this.#logLinesRead.set(node, lines.length)
      if (errors.length > 0) this.#onViolation(`${node.name} logged errors:\n${errors.slice(0, 5).join('\n')}`)
    }
  }

  async close() {
    this.#isClosed = true
    await Promise.all(this.nodes.map((node) => node.kill()))
    for (const path of this.#groups) rmdirSync(path)
  }
}
