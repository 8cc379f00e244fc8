/** A histogram with 10 µs buckets, capped at 10 s. Autocannon's own has whole milliseconds. */
const STEPS_PER_MS = 100
const STEPS = 10_000 * STEPS_PER_MS

export class Latencies {
  #counts = new Uint32Array(STEPS + 1)
  #total = 0

  record(ms) {
    this.#counts[Math.min(STEPS, Math.floor(ms * STEPS_PER_MS))]++
    this.#total++
  }

  get count() {
    return this.#total
  }

  /** Returns milliseconds, rounded up to the end of the bucket, or 0 if there are no samples. */
  percentile(percent) {
    const rank = Math.ceil((percent / 100) * this.#total)
    let seen = 0
    for (let step = 0; step <= STEPS; step++) {
      seen += this.#counts[step]
      if (seen >= rank && rank > 0) return (step + 1) / STEPS_PER_MS
    }
    return 0
  }
}
