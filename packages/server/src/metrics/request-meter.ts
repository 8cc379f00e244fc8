import { DurationHistogram, type Series } from './duration-histogram.js'

/** `key` includes batches. `admin` includes health checks, scrapes and unknown paths. */
export type RequestKind = 'key' | 'scan' | 'watch' | 'admin'

const METHODS = ['GET', 'HEAD', 'PUT', 'DELETE', 'POST', 'other']
/** These series exist before their first request, so that `rate()` sees that request. */
const USUAL_METHODS = { key: ['GET', 'PUT', 'DELETE', 'POST'], scan: ['GET'], watch: ['GET'], admin: ['GET'] }
const USUAL_STATUS_CLASSES = [2, 4, 5]
export const BUCKETS_SECONDS = [0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1, 2, 5]

/** Counts requests by kind, method and status class, without allocating. */
export class RequestMeter {
  readonly #rows = { key: rowsOf('key'), scan: rowsOf('scan'), watch: rowsOf('watch'), admin: rowsOf('admin') }
  readonly #etcdDurations = new DurationHistogram(BUCKETS_SECONDS)
  #keyErrors = 0

  record(kind: RequestKind, method: string | undefined, status: number, durationMs: number): void {
    let index = 0
    while (index < METHODS.length - 1 && METHODS[index] !== method) index++
    // A named property is faster than a computed one.
    const row = (kind === 'key' ? this.#rows.key : this.#rows[kind])[index]!
    if ((status >= 500 || status === 429) && kind === 'key') this.#keyErrors++
    row.byStatusClass[Math.floor(status / 100)]! += 1
    row.durations.record(durationMs)
  }

  /** Adds a call of the etcd port to {@link keyTotals}. That port has its own metrics. */
  recordEtcd(isError: boolean, durationMs: number): void {
    if (isError) this.#keyErrors++
    this.#etcdDurations.record(durationMs)
  }

  /** A missing key or a failed condition is an answer, so it is not among the errors. */
  keyTotals(): { errors: number; boundsMs: number[]; counts: number[] } {
    const counts = Array.from({ length: BUCKETS_SECONDS.length + 1 }, (_, bucket) =>
      this.#rows.key.reduce(
        (sum, { durations }) => sum + durations.countIn(bucket),
        this.#etcdDurations.countIn(bucket),
      ),
    )
    return { errors: this.#keyErrors, boundsMs: BUCKETS_SECONDS.map((seconds) => 1_000 * seconds), counts }
  }

  *counts(name: string): Iterable<Series> {
    for (const { labels, isUsual, byStatusClass } of Object.values(this.#rows).flat()) {
      for (const [digit, value] of byStatusClass.entries()) {
        const isListed = value > 0 || (isUsual && USUAL_STATUS_CLASSES.includes(digit))
        if (isListed) yield [`${name}{${labels},status="${digit}xx"}`, value]
      }
    }
  }

  *durations(name: string): Iterable<Series> {
    for (const { labels, isUsual, durations } of Object.values(this.#rows).flat()) {
      if (isUsual || durations.count > 0) yield* durations.series(name, labels)
    }
  }
}

function rowsOf(kind: RequestKind) {
  return METHODS.map((method) => ({
    labels: `kind="${kind}",method="${method}"`,
    isUsual: USUAL_METHODS[kind].includes(method),
    byStatusClass: new Float64Array(6),
    durations: new DurationHistogram(BUCKETS_SECONDS),
  }))
}
