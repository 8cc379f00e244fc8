import { everyTick, type MemoryPool, type RequestCounter, type Timer } from '@cordillera/base'
import type { MetricInfo } from '../served-node.js'
import type { ServerDeps } from '../server-deps.js'
import { DurationHistogram, type Series } from '../services/duration-histogram.js'

const LOG_SYNC_BUCKETS_SECONDS = [0.0001, 0.0002, 0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1, 5]
const LOOP_DELAY_BUCKETS_SECONDS = [0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1, 2, 5]
/** The node ticks at the same moments, so sampling the event loop adds no wake-ups. */
const TICK_MS = 100
const PREFIX = 'cordillera_'

export interface Metric extends MetricInfo {
  read(fullName: string): Iterable<Series>
}

/** Renders `/metrics`. The number of series does not depend on the number of ranges or keys. */
export class ServerMetrics {
  readonly contentType = 'text/plain; version=0.0.4; charset=utf-8'
  readonly #deps: ServerDeps
  readonly #listOthers: () => Metric[]
  readonly #ticks: Timer
  readonly #logSyncs = new DurationHistogram(LOG_SYNC_BUCKETS_SECONDS)
  readonly #loopDelays = new DurationHistogram(LOOP_DELAY_BUCKETS_SECONDS)

  constructor(deps: ServerDeps, listOthers: () => Metric[] = () => []) {
    this.#listOthers = listOthers
    this.#deps = deps
    this.#ticks = everyTick(deps.clock, TICK_MS, (lateMs) => this.#loopDelays.record(Math.max(0, lateMs)))
  }

  onLogSync(sample: { readonly durationMs: number }): void {
    this.#logSyncs.record(sample.durationMs)
  }

  text(): string {
    let text = ''
    let previous = ''
    for (const { name, type, help, read } of this.#list()) {
      const family = PREFIX + name.split('{')[0]
      if (family !== previous) text += `# HELP ${family} ${help}\n# TYPE ${family} ${type}\n`
      previous = family
      for (const [series, value] of read(PREFIX + name)) text += `${series} ${value}\n`
    }
    return text + this.#deps.processMetrics()
  }

  /** Returns every `cordillera_` series, except for the buckets of histograms. */
  sample(): Series[] {
    const all = this.#list().flatMap(({ name, read }) => [...read(PREFIX + name)])
    return all.filter(([name]) => !name.includes('_bucket{'))
  }

  get requests(): RequestCounter {
    return this.#deps.meter
  }

  close(): void {
    this.#ticks.cancel()
  }

  #list(): Metric[] {
    const { requestGate, meter, budget, nodeMetrics, version } = this.#deps
    const values = requestGate.tryNode()?.metrics()
    const byPool =
      (read: (pool: MemoryPool) => number): Metric['read'] =>
      (name) =>
        [...budget.pools].map(([label, pool]) => [`${name}{pool="${label}"}`, read(pool)])
    return [
      {
        name: 'ready',
        type: 'gauge',
        help: '1 if /readyz reports that the node is ready, otherwise 0',
        read: (name) => [[name, requestGate.whyUnready() === undefined ? 1 : 0]],
      },
      {
        name: 'build_info',
        type: 'gauge',
        help: 'Always 1, with the release as a label',
        read: (name) => [[`${name}{version="${version}"}`, 1]],
      },
      {
        name: 'requests_total',
        type: 'counter',
        help: 'Requests for keys that this node has answered, including failed ones',
        read: (name) => meter.counts(name),
      },
      {
        name: 'request_errors_total',
        type: 'counter',
        help: 'Requests that failed through a fault of the cluster',
        read: (name) => meter.errors(name),
      },
      {
        name: 'request_retries_total',
        type: 'counter',
        help: 'Requests that this node made a connect() client send again',
        read: (name) => [[`${name}{protocol="connect"}`, meter.retries]],
      },
      {
        name: 'request_duration_seconds',
        type: 'histogram',
        help: 'Time from reading a request to answering it',
        read: (name) => meter.durations(name),
      },
      {
        name: 'memory_held_bytes',
        type: 'gauge',
        help: 'Memory held by requests, streams and unsent answers, in bytes',
        read: byPool(({ bytes }) => bytes),
      },
      {
        name: 'memory_waits_total',
        type: 'counter',
        help: 'Requests that waited for memory',
        read: byPool(({ stats }) => stats.delayed),
      },
      {
        name: 'memory_refusals_total',
        type: 'counter',
        help: 'Requests refused for lack of memory',
        read: byPool(({ stats }) => stats.refused),
      },
      {
        name: 'memory_budget_bytes',
        type: 'gauge',
        help: 'Memory that the clients of all ports may hold together, in bytes',
        read: (name) => [[name, budget.bytesMax]],
      },
      {
        name: 'event_loop_delay_seconds',
        type: 'histogram',
        help: 'Delay of timers on the event loop',
        read: (name) => this.#loopDelays.series(name),
      },
      {
        name: 'log_fsync_duration_seconds',
        type: 'histogram',
        help: 'Duration of one write and sync of the Raft log',
        read: (name) => this.#logSyncs.series(name),
      },
      ...this.#listOthers(),
      ...nodeMetrics.map((info): Metric => ({ ...info, read: (name) => [[name, values?.[info.name] ?? 0]] })),
    ]
  }
}
