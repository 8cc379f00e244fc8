import { Buffer } from 'node:buffer'
import { Agent, type IncomingHttpHeaders, request } from 'node:http'
import { connect } from 'node:net'
import type { Problem } from '@cordillera/api'
import { type Clock, type Logger, MemoryBudget } from '@cordillera/base'
import type { Authenticator } from '@cordillera/ranges'
import { expect, vi } from 'vitest'
import { HttpServer } from '../http-server.js'
import type { HttpLimits } from '../limits.js'
import { FakeNode } from './fake-node.js'

/** A server with a fake node on a free loopback port, and a client for it. */
export interface TestServer {
  readonly server: HttpServer
  readonly node: FakeNode
  readonly budget: MemoryBudget
  readonly port: number
  readonly logged: string[]
  send(options: SendOptions): Promise<Answer>
  get(path: string): Promise<Answer>
  close(): Promise<void>
}

export interface SendOptions {
  readonly method?: string
  /** Sent as it is, without normalization. */
  readonly path: string
  readonly headers?: Record<string, string>
  readonly body?: string | Uint8Array
}

export interface Answer {
  readonly status: number
  readonly headers: IncomingHttpHeaders
  readonly body: Buffer
  readonly text: string
  json<T = Problem>(): T
}

export const testClock: Clock = {
  now: () => performance.now(),
  upMs: () => performance.now(),
  wallMs: () => Date.now(),
  after: (delayMs, callback) => {
    const timer = setTimeout(callback, delayMs)
    return { cancel: () => clearTimeout(timer) }
  },
  defer: (callback) => void setImmediate(callback),
}

export type TestLimits = Partial<HttpLimits & { budgetBytes: number }>

export async function serveFake(
  { budgetBytes = 512 << 20, ...limits }: TestLimits = {},
  clock: Clock = testClock,
  hostNames: readonly string[] = [],
  authenticator?: Authenticator,
): Promise<TestServer> {
  const logged: string[] = []
  const log = (event: string): void => void logged.push(event)
  const logger: Logger = { debug: log, info: log, warn: log, error: log }
  const budget = new MemoryBudget(clock, budgetBytes)
  const server = await HttpServer.create({ budget, clock, logger, limits, hostNames, authenticator })
  const node = new FakeNode()
  const { port } = await server.listen({ host: '127.0.0.1', port: 0 })
  server.requestGate.serve(node)
  const agent = new Agent({ keepAlive: true })
  const send = (options: SendOptions): Promise<Answer> => sendRequest(port, agent, options)
  return {
    budget,
    server,
    node,
    port,
    logged,
    send,
    get: (path) => send({ path }),
    close: async () => {
      agent.destroy()
      await server.close(1_000)
      // A request keeps its memory for as long as the node holds it back.
      if (node.held.length === 0) await vi.waitFor(() => expect(budget.bytes + budget.waitingBytes).toBe(0), 10_000)
    },
  }
}

export function sendRequest(
  port: number,
  agent: Agent | undefined,
  { method = 'GET', path, headers, body }: SendOptions,
): Promise<Answer> {
  return new Promise((resolve, reject) => {
    const req = request({ host: '127.0.0.1', port, agent, method, path, ...(headers && { headers }) }, (res) => {
      const chunks: Buffer[] = []
      res.on('data', (chunk) => chunks.push(chunk))
      res.on('error', reject)
      res.on('end', () => {
        const bytes = Buffer.concat(chunks)
        const text = bytes.toString('utf8')
        resolve({ status: res.statusCode!, headers: res.headers, body: bytes, text, json: () => JSON.parse(text) })
      })
    })
    req.on('error', reject)
    req.end(body)
  })
}

/** Sends raw bytes and collects the replies. */
export class RawConnection {
  received = ''
  closed = false
  readonly #socket
  readonly #waiting: (() => void)[] = []

  constructor(port: number) {
    this.#socket = connect(port, '127.0.0.1')
    this.#socket.on('data', (chunk) => {
      this.received += chunk.toString('latin1')
      this.#notice()
    })
    this.#socket.on('error', () => {})
    this.#socket.on('close', () => {
      this.closed = true
      this.#notice()
    })
  }

  get statuses(): number[] {
    return [...this.received.matchAll(/HTTP\/1\.1 (\d{3}) /g)].map(([, status]) => Number(status))
  }

  write(bytes: string | Uint8Array): this {
    this.#socket.write(bytes)
    return this
  }

  end(): this {
    this.#socket.end()
    return this
  }

  pause(): void {
    this.#socket.pause()
  }

  destroy(): void {
    this.#socket.destroy()
  }

  /** Sends RST, even if everything has been read. */
  reset(): void {
    this.#socket.resetAndDestroy()
  }

  async until(condition: (connection: RawConnection) => boolean): Promise<this> {
    while (!condition(this)) await new Promise<void>((resolve) => this.#waiting.push(resolve))
    return this
  }

  #notice(): void {
    for (const resolve of this.#waiting.splice(0)) resolve()
  }
}
