import type { MetricHistory, NodeHistory } from '@cordillera/api'
import {
  type Clock,
  CordilleraError,
  everyTick,
  type LogFields,
  type Logger,
  sleep,
  type Timer,
} from '@cordillera/base'
import type { Diagnostics } from '@cordillera/node'
import { cpuSeconds, residentBytes } from '../platform/process-metrics.js'

type Series = readonly [name: string, value: number]

/** At `EVENT_BYTES_MAX` each, this many just fit into the largest body of a call. */
const EVENTS_MAX = 2_000
/** Keeps a whole history within one frame between nodes. */
const EVENT_BYTES_MAX = 4_096
/** Keeps the top of a stack trace, and leaves room for other fields in `EVENT_BYTES_MAX`. */
const TEXT_CHARS_MAX = 1_000
/** About as fine as a usual scrape. Finer samples would take more memory for the same hours. */
const SAMPLE_MS = 10_000
/** Six hours, so that a debug bundle taken well after an incident still shows its start. */
const SAMPLES_MAX = (6 * 3_600_000) / SAMPLE_MS

/** Keeps the recent log events and metrics of a server in memory, a few MiB when full. */
export class DiagnosticsRecorder implements Diagnostics {
  readonly #clock: Clock
  /** Serialized at once, so that an event keeps no other object alive. */
  readonly #events: string[] = []
  readonly #columns = new Map<string, number>()
  /** The series of each metric, which differ in their labels. */
  readonly #families = new Map<string, string[]>()
  readonly #samples: Float64Array[] = []
  #readSeries: () => readonly Series[] = () => []
  #isProfiling = false

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Returns a logger that also records every event above `debug`, whatever the log level is. */
  wrap(logger: Logger): Logger {
    const recording = (level: keyof Logger) => (event: string, fields?: LogFields) => {
      // Audit lines name users and keys, and could crowd out all other events.
      if (fields?.audit === true) return logger[level](event, fields)
      const time = new Date(this.#clock.wallMs()).toISOString()
      if (this.#events.push(serialize({ time, level, event }, fields)) > EVENTS_MAX) this.#events.shift()
      logger[level](event, fields)
    }
    return {
      debug: logger.debug.bind(logger),
      info: recording('info'),
      warn: recording('warn'),
      error: recording('error'),
    }
  }

  startSampling(readSeries: () => readonly Series[]): Timer {
    this.#readSeries = readSeries
    return everyTick(this.#clock, SAMPLE_MS, () => this.sample())
  }

  sample(): void {
    if (this.#samples.push(this.#measure()) > SAMPLES_MAX) this.#samples.shift()
  }

  /** Returns a {@link NodeHistory} whose last sample is the present. */
  history(): string {
    const samples = [...this.#samples, this.#measure()].map((sample) => Array.from(sample))
    const metrics: NodeHistory['metrics'] = { names: [...this.#columns.keys()], samples }
    return `{"events":[${this.#events.join()}],"metrics":${JSON.stringify(metrics)}}`
  }

  metrics(names: readonly string[] | null, sinceMs: number): string {
    // The first column is the time in seconds.
    const timeOf = (sample: Float64Array): number => Math.round(sample[0]! * 1_000)
    const samples = names === null ? [] : this.#samples.filter((sample) => timeOf(sample) > sinceMs)
    if (this.#columns.size === 0) this.#measure()
    const history: MetricHistory = {
      timesMs: samples.map(timeOf),
      series: [...new Set(names)]
        .flatMap((family) => this.#families.get(family) ?? [])
        .map((name) => {
          const column = this.#columns.get(name)!
          return { name, values: samples.map((sample) => sample[column] ?? null) }
        }),
      ...(names === null && { names: [...this.#families.keys()] }),
    }
    return JSON.stringify(history)
  }

  async profile(durationMs: number): Promise<string> {
    const { Session } = await import('node:inspector/promises')
    if (this.#isProfiling) throw new CordilleraError('CONFLICT', { detail: 'a profile is running; try again later' })
    const session = new Session()
    session.connect()
    this.#isProfiling = true
    try {
      await session.post('Profiler.enable')
      await session.post('Profiler.start')
      await sleep(this.#clock, durationMs)
      return JSON.stringify((await session.post('Profiler.stop')).profile)
    } finally {
      this.#isProfiling = false
      session.disconnect()
    }
  }

  #measure(): Float64Array {
    const series: Series[] = [
      ['timestamp_seconds', this.#clock.wallMs() / 1_000],
      ['process_cpu_seconds_total', cpuSeconds()],
      ['process_resident_memory_bytes', residentBytes()],
      ...this.#readSeries(),
    ]
    const columns = this.#columns
    for (const [name] of series) {
      if (columns.has(name)) continue
      columns.set(name, columns.size)
      const family = name.split('{')[0]!
      this.#families.set(family, [...(this.#families.get(family) ?? []), name])
    }
    const sample = new Float64Array(columns.size)
    for (const [name, value] of series) sample[columns.get(name)!] = value
    return sample
  }
}

/** Never throws, because logging must not fail. */
function serialize(head: LogFields, fields: LogFields | undefined): string {
  try {
    const line = JSON.stringify({ ...head, ...fields }, simplify)
    if (Buffer.byteLength(line) <= EVENT_BYTES_MAX) return line
  } catch {
    // The fields are circular, or JSON cannot express them.
  }
  return JSON.stringify({ ...head, fieldsOmitted: true })
}

function simplify(this: LogFields, name: string, value: unknown): unknown {
  // For a buffer, `value` is already the result of `toJSON`.
  const original = this[name]
  if (ArrayBuffer.isView(original)) return `(${original.byteLength} bytes)`
  const plain = original instanceof Error ? (original.stack ?? String(original)) : value
  return typeof plain === 'string' ? plain.slice(0, TEXT_CHARS_MAX) : plain
}
