import { Latencies } from '../support/latencies.ts'
import { type Address, WriteConnection } from './write-connection.ts'
import { WRITE_KINDS } from './write-kinds.ts'

export interface GeneratorOptions {
  addresses: Address[]
  connections: number
  keys: string[]
  writes?: keyof typeof WRITE_KINDS
}

export type Command =
  ({ kind: 'open' } & GeneratorOptions) | { kind: 'begin'; perSec: number | undefined } | { kind: 'finish' }
export type Reply = { kind: 'opened' } | { kind: 'finished'; figures: PhaseFigures[] }
export type PhaseFigures = ReturnType<typeof figuresOf>

interface Phase {
  beginMs: number
  endMs?: number
  periodMs: number
  latencies: Latencies
  maxMs: number
  timely: number
  failures: Record<string, number>
}

type Clock = { now(): number }
type Connection = WriteConnection<{ phase: Phase; dueMs: number }>

/**
 * An open-loop write generator, controlled by `steady-load.ts`.
 *
 * Latency counts from the time a write was due, not from the time it was sent. This avoids
 * coordinated omission, but adds up to a millisecond of timer error. A write belongs to the phase
 * in which it was due, except that `timely` counts it where it succeeded. A phase without a rate
 * runs as a closed loop.
 */
export class Generator {
  #clock: Clock
  #nextRequest
  #idle: Connection[] = []
  #connections: Connection[]
  #phases: Phase[] = []
  /** The phase of the next write. A phase that has ended still sends its backlog. */
  #phaseAt = 0
  #dueMs = 0
  #busy = 0

  constructor(
    { addresses, connections, keys, writes = 'put' }: GeneratorOptions,
    clock: Clock,
    onConnected: () => void,
  ) {
    this.#clock = clock
    let missing = connections
    this.#nextRequest = WRITE_KINDS[writes](keys)
    this.#connections = Array.from({ length: connections }, (_, i) => {
      return new WriteConnection({
        ...addresses[i % addresses.length]!,
        onConnected: () => --missing === 0 && onConnected(),
        onAnswer: (connection, status, head) => this.#onAnswer(connection, status, head),
      })
    })
    this.#idle.push(...this.#connections)
  }

  /** Starts a phase. Without `perSec`, it runs as a closed loop. */
  begin({ perSec }: { perSec: number | undefined }) {
    const nowMs = this.#clock.now()
    const periodMs = perSec === undefined ? 0 : 1000 / perSec
    if (this.#phases.length > 0) this.#phases.at(-1)!.endMs = nowMs
    else this.#dueMs = nowMs
    this.#phases.push({ beginMs: nowMs, periodMs, latencies: new Latencies(), maxMs: 0, timely: 0, failures: {} })
    this.pump()
  }

  /** Sends due writes on the idle connections. */
  pump() {
    const nowMs = this.#clock.now()
    while (this.#idle.length > 0) {
      const phase = this.#phaseOfNext(nowMs)
      if (phase === undefined || this.#dueMs > nowMs) return
      const connection = this.#idle.shift()!
      connection.tag = { phase, dueMs: this.#dueMs }
      connection.send(this.#nextRequest())
      this.#busy++
      this.#dueMs += phase.periodMs
    }
  }

  /**
   * Returns the phase of the next write, or undefined if all phases are done. The schedule restarts
   * only when the rate changes.
   */
  #phaseOfNext(nowMs: number) {
    for (;;) {
      const phase = this.#phases[this.#phaseAt]
      if (phase === undefined) return undefined
      // In a closed loop, a write is due as soon as a connection is free.
      if (phase.periodMs === 0) this.#dueMs = nowMs
      if (phase.endMs === undefined || phase.endMs > this.#dueMs) return phase
      const next = this.#phases[++this.#phaseAt]
      if (next === undefined) return undefined
      if (next.periodMs !== phase.periodMs) this.#dueMs = next.beginMs
    }
  }

  /** Sends the backlog, waits for the responses, and returns the results of each phase. */
  async finish() {
    const nowMs = this.#clock.now()
    this.#phases.at(-1)!.endMs = nowMs
    while (this.#clock.now() < nowMs + FINISH_MS && (this.#busy > 0 || this.#phaseOfNext(nowMs) !== undefined)) {
      await new Promise((done) => setTimeout(done, 10))
    }
    const idle = new Set(this.#idle)
    for (const one of this.#connections) if (!idle.has(one)) count(one.tag!.phase, 'unanswered')
    for (const connection of this.#connections) connection.close()
    for (let phase = this.#phaseOfNext(nowMs); phase !== undefined; phase = this.#phaseOfNext(nowMs)) {
      count(phase, 'unsent')
      this.#dueMs += phase.periodMs
    }
    return this.#phases.map(figuresOf)
  }

  #onAnswer(connection: Connection, status: number, head: string | undefined) {
    const { phase, dueMs } = connection.tag!
    const ms = this.#clock.now() - dueMs
    this.#busy--
    this.#idle.push(connection)
    if (status === 204 || status === 200) {
      const current = this.#phases.at(-1)!
      if (ms <= TIMELY_MS && current.endMs === undefined) current.timely++
      phase.latencies.record(ms)
      phase.maxMs = Math.max(phase.maxMs, ms)
    } else {
      count(phase, status === 0 ? 'broken' : describe(status, head!))
    }
    this.pump()
  }
}

/** A later success is no longer goodput. This is twice a node's default request timeout. */
const TIMELY_MS = 10_000
/** Longer than a node's default request timeout. */
const FINISH_MS = 15_000

function count({ failures }: Phase, kind: string) {
  failures[kind] = (failures[kind] ?? 0) + 1
}

/** A 429 or 503 must carry `Retry-After`. */
function describe(status: number, head: string) {
  const lacksRetryAfter = (status === 429 || status === 503) && !/^retry-after:/im.test(head)
  return lacksRetryAfter ? `${status} without Retry-After` : `${status}`
}

function figuresOf({ beginMs, endMs, latencies, maxMs, timely, failures }: Phase) {
  return {
    seconds: (endMs! - beginMs) / 1000,
    writes: latencies.count,
    timely,
    p50Ms: latencies.percentile(50),
    p99Ms: latencies.percentile(99),
    maxMs,
    failures,
  }
}
