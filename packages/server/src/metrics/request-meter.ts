import { DurationHistogram, type MetricValue } from './duration-histogram.js'

const METHODS = ['GET', 'HEAD', 'PUT', 'DELETE', 'other']
const BUCKETS_SECONDS = [0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1, 2, 5]

/** Counts requests by method and status class, without allocating. */
export class RequestMeter {
  /** Requests that succeeded or got 404, and their total duration. `LoadLimit` reads both. */
  served = 0
  servedMs = 0
  readonly #rows = METHODS.map((method) => ({
    method,
    byStatusClass: new Float64Array(6),
    durations: new DurationHistogram(BUCKETS_SECONDS),
  }))

  record(method: string | undefined, status: number, durationMs: number): void {
    let index = 0
    while (index < METHODS.length - 1 && METHODS[index] !== method) index++
    const row = this.#rows[index]!
    row.byStatusClass[Math.floor(status / 100)]! += 1
    row.durations.record(durationMs)
    if (status >= 400 && status !== 404) return
    this.served++
    this.servedMs += durationMs
  }

  *counts(): Iterable<MetricValue> {
    for (const { method, byStatusClass } of this.#rows) {
      for (const [digit, value] of byStatusClass.entries()) {
        if (value > 0) yield { value, labels: { method, status: `${digit}xx` } }
      }
    }
  }

  *durations(name: string): Iterable<MetricValue> {
    for (const { method, durations } of this.#rows) if (durations.count > 0) yield* durations.values(name, { method })
  }
}
