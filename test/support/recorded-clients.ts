import { Agent } from 'node:http'
import { setTimeout as pause } from 'node:timers/promises'
import type { Operation } from '@cordillera/simulation-tests'
import type { LocalCluster } from '../../tools/local-cluster.ts'
import { type Answer, NotSentError, send } from './http-client.ts'
import { prefixInRange } from './range-keys.ts'

/**
 * HTTP clients that record a history of a few shared keys for the linearizability checker.
 * - An operation that certainly had no effect is left out.
 * - A write with an unknown outcome is recorded as never returning. Its client takes a new id,
 *   because the checker allows one open operation per client.
 * - Clients also write unique keys, which tests read back to detect lost writes.
 * - An unexpected response makes `stop()` throw.
 */
const SHARED_KEYS = 48

export interface RecordedClientsOptions {
  /** 8 by default. */
  readonly count?: number
  /** A short request timeout keeps the clients busy during an outage. */
  readonly timeoutMs?: number
}

export class RecordedClients {
  readonly history: Operation[] = []
  /** Keys that were written once, with the acknowledged values. */
  readonly kept = new Map<string, string>()
  #writeMs: number[] = []
  readonly #urls: readonly string[]
  readonly #count: number
  readonly #query: string
  readonly #agent = new Agent({ keepAlive: true })
  #acknowledgedWrites = 0
  #unknownWrites = 0
  /** A message for each operation that was refused or could not be sent. */
  readonly unserved: string[] = []
  #clients = 0
  #values = 0
  #stopping = false
  #running: Promise<unknown> = Promise.resolve()
  #failure: Error | undefined

  constructor(cluster: Pick<LocalCluster, 'nodes'>, { count = 8, timeoutMs }: RecordedClientsOptions = {}) {
    this.#urls = cluster.nodes.map(({ url }) => url)
    this.#count = count
    this.#query = timeoutMs === undefined ? '' : `?timeoutMs=${timeoutMs}`
  }

  get acknowledgedWrites(): number {
    this.#throwFailure()
    return this.#acknowledgedWrites
  }

  get unknownWrites(): number {
    return this.#unknownWrites
  }

  /** Returns the sorted latencies of the writes since the last call. */
  takeWriteMs(): number[] {
    const taken = this.#writeMs.sort((a, b) => a - b)
    this.#writeMs = []
    return taken
  }

  /** The shared keys, spread over all ranges. */
  get keys(): readonly string[] {
    return Array.from({ length: SHARED_KEYS }, (_, i) => sharedKey(i))
  }

  start(): void {
    this.#running = Promise.all(
      Array.from({ length: this.#count }, () =>
        this.#run().catch((error: Error) => {
          this.#failure ??= error
        }),
      ),
    )
  }

  async stop(): Promise<void> {
    this.#stopping = true
    await this.#running
    this.#agent.destroy()
    this.#throwFailure()
  }

  /** Adds one read to the history. Throws if the read fails. */
  async readBack(base: string, key: string): Promise<void> {
    const invokedAt = performance.now()
    const answer = await send(base, `/v1/kv/${key}`)
    const value = valueFrom(answer)
    this.history.push({ client: ++this.#clients, key, kind: 'get', value, invokedAt, returnedAt: performance.now() })
  }

  async #run(): Promise<void> {
    let client = ++this.#clients
    while (!this.#stopping) {
      const url = oneOf(this.#urls)
      const isCertain = Math.random() < 0.2 ? await this.#keep(url) : await this.#operate(client, url)
      if (!isCertain) client = ++this.#clients
    }
  }

  /** Writes a key that is never written again. */
  async #keep(url: string): Promise<boolean> {
    const value = this.#nextValue()
    const key = `${sharedKey(this.#values % SHARED_KEYS)}-${value}`
    const outcome = await this.#sendRequest(url, key, { method: 'PUT', body: value })
    if (outcome.kind === 'done') {
      this.kept.set(key, value)
      this.#acknowledgedWrites++
    }
    return outcome.kind !== 'unknown'
  }

  /** Runs one operation on a shared key. Returns false if a write has an unknown outcome. */
  async #operate(client: number, url: string): Promise<boolean> {
    const key = sharedKey(Math.floor(Math.random() * SHARED_KEYS))
    const kind = oneOf(['put', 'put', 'put', 'delete', 'get', 'get'] as const)
    const value = kind === 'put' ? this.#nextValue() : null
    const invokedAt = performance.now()
    const outcome = await this.#sendRequest(url, key, { method: METHODS[kind], ...(value !== null && { body: value }) })
    if (outcome.kind === 'nothing') return true
    if (outcome.kind === 'unknown') {
      if (kind === 'get') return true
      this.#unknownWrites++
      this.history.push({ client, key, kind, value, invokedAt, returnedAt: Number.POSITIVE_INFINITY })
      return false
    }
    const observed = kind === 'get' ? valueFrom(outcome.answer) : value
    this.history.push({ client, key, kind, value: observed, invokedAt, returnedAt: performance.now() })
    if (kind !== 'get') this.#acknowledgedWrites++
    return true
  }

  async #sendRequest(url: string, key: string, sending: { method: string; body?: string }): Promise<Outcome> {
    let answer: Answer
    const invokedAt = performance.now()
    try {
      answer = await send(url, `/v1/kv/${key}${this.#query}`, { ...sending, agent: this.#agent })
    } catch (error) {
      if (!(error instanceof NotSentError)) return { kind: 'unknown' }
      return this.#onUnserved(key, String(error))
    }
    if (answer.status === 503 || answer.status === 429) {
      return this.#onUnserved(key, answer.body.toString('utf8'))
    }
    if (answer.status === 504 && answer.code === 'OUTCOME_UNKNOWN') return { kind: 'unknown' }
    const isExpected = sending.method === 'GET' ? [200, 404].includes(answer.status) : answer.status === 204
    if (!isExpected) throw new Error(`${sending.method} ${key}: ${answer.status} ${answer.body}`)
    if (sending.method !== 'GET') this.#writeMs.push(performance.now() - invokedAt)
    return { kind: 'done', answer }
  }

  async #onUnserved(key: string, why: string): Promise<Outcome> {
    this.unserved.push(`${new Date().toISOString()} ${key}: ${why}`)
    // Without a pause, the clients would take a whole core from the nodes that are restarting.
    await pause(20)
    return { kind: 'nothing' }
  }

  #nextValue(): string {
    return `${++this.#values}`
  }

  #throwFailure(): void {
    if (this.#failure !== undefined) throw this.#failure
  }
}

/** `nothing` means that the request certainly had no effect. */
type Outcome = { kind: 'done'; answer: Answer } | { kind: 'nothing' } | { kind: 'unknown' }

const METHODS = { put: 'PUT', delete: 'DELETE', get: 'GET' } as const

function valueFrom(answer: Answer): string | null {
  if (answer.status === 404) return null
  if (answer.status !== 200) throw new Error(`GET: ${answer.status} ${answer.body}`)
  return answer.body.toString('utf8')
}

/** The prefix spreads the keys over all initial ranges. */
function sharedKey(i: number): string {
  return `${prefixInRange(i)}-${i}`
}

function oneOf<T>(items: readonly T[]): T {
  return items[Math.floor(Math.random() * items.length)]!
}
