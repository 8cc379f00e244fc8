import { createHistogram } from 'node:perf_hooks'

/** A histogram with three significant digits. Autocannon's own has whole milliseconds. */
export class Latencies {
  #micros = createHistogram()

  record(ms) {
    this.#micros.record(Math.max(1, Math.round(ms * 1000)))
  }

  get count() {
    return this.#micros.count
  }

  /** Returns milliseconds, or 0 if there are no samples. */
  percentile(percent) {
    return this.#micros.percentile(percent) / 1000
  }
}
