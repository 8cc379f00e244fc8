import type { Timer } from '@cordillera/base'
import { collectDefaultMetrics, type Metric, Registry } from 'prom-client'
import type { Gate } from '../gate.js'
import type { ServerDeps } from '../server-deps.js'
import { DurationHistogram, type MetricValue } from './duration-histogram.js'
import { sampleLoopDelay } from './loop-delay.js'
import { METRIC_HELP } from './metric-help.js'

const LOG_SYNC_BUCKETS_SECONDS = [0.0001, 0.0002, 0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1, 5]
/** Disables the event loop sampling of prom-client, which `loop-delay.ts` replaces. */
const NEVER_MS = 2 ** 31 - 1

/** Renders `/metrics`. The number of series does not depend on the number of ranges or keys. */
export class ServerMetrics {
  readonly #registry = new Registry()
  readonly contentType: string = this.#registry.contentType
  readonly #gate: Gate
  readonly #loopDelay: Timer
  readonly #logSyncs = new DurationHistogram(LOG_SYNC_BUCKETS_SECONDS)
  #logEntries = 0
  #logBytes = 0
  #nodeNumbers: Readonly<Record<string, unknown>> = {}

  constructor({ gate, meter, clock, budget }: ServerDeps) {
    this.#gate = gate
    this.#addNumber('logFsyncTotal', () => this.#logSyncs.count)
    this.#addNumber('logEntriesTotal', () => this.#logEntries)
    this.#addNumber('logBytesTotal', () => this.#logBytes)
    this.#add('logFsyncDurationSeconds', 'histogram', (name) => this.#logSyncs.values(name))
    this.#add('httpRequestsTotal', 'counter', () => meter.counts())
    this.#add('httpRequestDurationSeconds', 'histogram', (name) => meter.durations(name))
    this.#addNumber('httpHeldBytes', () => budget.bytes)
    collectDefaultMetrics({ register: this.#registry, eventLoopMonitoringPrecision: NEVER_MS })
    this.#loopDelay = sampleLoopDelay(clock, this.#registry)
  }

  onLogSync(sample: { readonly durationMs: number; readonly entries: number; readonly bytes: number }): void {
    this.#logSyncs.record(sample.durationMs)
    this.#logEntries += sample.entries
    this.#logBytes += sample.bytes
  }

  text(): Promise<string> {
    this.#nodeNumbers = { ...this.#gate.tryNode()?.metrics() }
    for (const [key, value] of Object.entries(this.#nodeNumbers)) {
      if (typeof value === 'number') this.#addNumber(key, () => Number(this.#nodeNumbers[key] ?? 0))
    }
    return this.#registry.metrics()
  }

  close(): void {
    this.#loopDelay.cancel()
  }

  #addNumber(key: string, read: () => number): void {
    this.#add(key, key.endsWith('Total') ? 'counter' : 'gauge', () => [{ value: read(), labels: {} }])
  }

  /** Registers `logFsyncTotal` as `cordillera_log_fsync_total`, unless that name is taken. */
  #add(key: string, type: 'counter' | 'gauge' | 'histogram', read: (name: string) => Iterable<MetricValue>): void {
    const name = `cordillera_${key.replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`)}`
    if (this.#registry.getSingleMetric(name) !== undefined) return
    const get = async () => ({ name, help: METRIC_HELP[key] ?? key, type, aggregator: 'sum', values: [...read(name)] })
    // The registry uses only these two members of a metric.
    this.#registry.registerMetric({ name, get } as unknown as Metric)
  }
}
