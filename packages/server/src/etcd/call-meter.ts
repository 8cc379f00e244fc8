import { Status } from '@cordillera/etcd'
import { DurationHistogram, type Series } from '../metrics/duration-histogram.js'
import { BUCKETS_SECONDS, type RequestMeter } from '../metrics/request-meter.js'

type Outcome = Status | 'OK' | 'CANCELLED'

const STATUS_NAMES = new Map<Outcome, string>(Object.entries(Status).map(([name, code]) => [code, name]))
/** These count as requests for keys in the console. Their series exist from the start. */
const KEY_METHODS = ['Range', 'Put', 'DeleteRange', 'Txn']
/** The node is to blame for these, and the client for the others. */
const FAULTS: readonly Outcome[] = [Status.RESOURCE_EXHAUSTED, Status.INTERNAL, Status.UNAVAILABLE]

/** Counts the calls of the etcd port by method and outcome. */
export class CallMeter {
  loggedAtMs = Number.NEGATIVE_INFINITY
  readonly #requests: RequestMeter
  readonly #rows = new Map(KEY_METHODS.map((method) => [method, newRow(true)]))

  constructor(requests: RequestMeter) {
    this.#requests = requests
  }

  /** Streams and refused calls have no duration. */
  record(method: string, outcome: Outcome, durationMs: number | undefined): void {
    if (!this.#rows.has(method)) this.#rows.set(method, newRow(false))
    const { counts, durations, isForKeys } = this.#rows.get(method)!
    counts.set(outcome, (counts.get(outcome) ?? 0) + 1)
    if (durationMs !== undefined) durations.record(durationMs)
    if (isForKeys) this.#requests.recordEtcd(FAULTS.includes(outcome), durationMs ?? 0)
  }

  *counts(name: string): Iterable<Series> {
    for (const [method, { counts }] of this.#rows) {
      for (const [outcome, count] of counts)
        yield [`${name}{method="${method}",code="${STATUS_NAMES.get(outcome) ?? outcome}"}`, count]
    }
  }

  *durations(name: string): Iterable<Series> {
    for (const [method, { durations, isForKeys }] of this.#rows) {
      if (isForKeys || durations.count > 0) yield* durations.series(name, `method="${method}"`)
    }
  }
}

function newRow(isForKeys: boolean) {
  const listed: Outcome[] = isForKeys ? ['OK', ...FAULTS] : []
  const counts = new Map(listed.map((outcome) => [outcome, 0]))
  return { isForKeys, counts, durations: new DurationHistogram(BUCKETS_SECONDS) }
}
