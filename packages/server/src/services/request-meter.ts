import {
  type Clock,
  CordilleraError,
  errorKinds,
  type RequestCounter,
  type RequestOperation,
  type RequestProtocol,
  type RequestTotals,
} from '@cordillera/base'
import { DurationHistogram, type Series } from './duration-histogram.js'

const BUCKETS_SECONDS = [0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1, 2, 5]
/** The failures for which the cluster is to blame. Each stands for all codes with its status. */
const FAULTS = ['INTERNAL', 'OVERLOADED', 'UNAVAILABLE', 'OUTCOME_UNKNOWN', 'DISK_FULL'] as const
const FAULT_STATUSES = FAULTS.map((code) => errorKinds[code].status)

/**
 * Counts and times the requests of all protocols, without allocating. Every series exists from the
 * start, so that `rate()` sees its first request.
 */
export class RequestMeter implements RequestCounter {
  retries = 0
  readonly #clock: Pick<Clock, 'now'>
  readonly #byProtocol = {
    http: rowsOf('http'),
    connect: rowsOf('connect'),
    etcd: rowsOf('etcd'),
    embedded: rowsOf('embedded'),
  }
  readonly #rows = Object.values(this.#byProtocol).flatMap((rows) => Object.values(rows))
  #batchEndMs: number | undefined

  constructor(clock: Pick<Clock, 'now'>) {
    this.#clock = clock
  }

  record(protocol: RequestProtocol, operation: RequestOperation, status: number, durationMs: number, count = 1): void {
    addTo(this.#byProtocol[protocol][operation], status, durationMs, count)
  }

  /** Counts an HTTP request for a single key. */
  recordKey(method: string | undefined, status: number, durationMs: number): void {
    // A named property is faster than a computed one.
    const { read, write } = this.#byProtocol.http
    addTo(method === 'GET' || method === 'HEAD' ? read : write, status, durationMs, 1)
  }

  /** The router answers a batch in one synchronous run, so its calls share a clock reading. */
  recordEmbedded(operation: RequestOperation, startMs: number, error: unknown): void {
    if (this.#batchEndMs === undefined) {
      this.#batchEndMs = this.#clock.now()
      void Promise.resolve().then(this.#endBatch)
    }
    const { read, write, scan } = this.#byProtocol.embedded
    const row = operation === 'read' ? read : operation === 'write' ? write : scan
    const status = error === undefined ? 200 : error instanceof CordilleraError ? errorKinds[error.code].status : 500
    addTo(row, status, Math.max(0, this.#batchEndMs - startMs), 1)
  }

  readonly #endBatch = (): void => {
    this.#batchEndMs = undefined
  }

  recordRetries(count: number): void {
    this.retries += count
  }

  totals(): RequestTotals {
    const sum = (figure: (row: Row) => number): number => this.#rows.reduce((total, row) => total + figure(row), 0)
    return {
      reads: sum(({ operation, durations }) => (operation === 'write' ? 0 : durations.count)),
      writes: sum(({ operation, durations }) => (operation === 'write' ? durations.count : 0)),
      errors: sum(({ faults }) => faults.reduce((total, count) => total + count)),
      boundsMs: BUCKETS_SECONDS.map((seconds) => 1_000 * seconds),
      counts: Array.from({ length: BUCKETS_SECONDS.length + 1 }, (_, i) =>
        sum(({ durations }) => durations.countIn(i)),
      ),
    }
  }

  *counts(name: string): Iterable<Series> {
    for (const { labels, durations } of this.#rows) yield [`${name}{${labels}}`, durations.count]
  }

  *errors(name: string): Iterable<Series> {
    for (const { labels, faults } of this.#rows) {
      for (const [i, code] of FAULTS.entries()) yield [`${name}{${labels},code="${code}"}`, faults[i]!]
    }
  }

  *durations(name: string): Iterable<Series> {
    for (const { labels, durations } of this.#rows) yield* durations.series(name, labels)
  }
}

interface Row {
  readonly operation: RequestOperation
  readonly labels: string
  /** In the order of {@link FAULTS}. */
  readonly faults: Float64Array
  readonly durations: DurationHistogram
}

function rowsOf(protocol: RequestProtocol): Record<RequestOperation, Row> {
  const rowOf = (operation: RequestOperation): Row => ({
    operation,
    labels: `protocol="${protocol}",operation="${operation}"`,
    faults: new Float64Array(FAULTS.length),
    durations: new DurationHistogram(BUCKETS_SECONDS),
  })
  return { read: rowOf('read'), write: rowOf('write'), scan: rowOf('scan') }
}

/** A missing key or a failed condition is an answer, so it is not among the errors. */
function addTo(row: Row, status: number, durationMs: number, count: number): void {
  row.durations.record(durationMs, count)
  if (status >= 500 || status === 429) row.faults[Math.max(0, FAULT_STATUSES.indexOf(status))]! += count
}
