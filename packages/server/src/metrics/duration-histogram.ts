export interface MetricValue {
  readonly value: number
  readonly labels: Readonly<Record<string, string | number>>
  readonly metricName?: string
}

/** Records without allocating. The histogram of prom-client hashes labels for every sample. */
export class DurationHistogram {
  count = 0
  #sumSeconds = 0
  readonly #boundsSeconds: readonly number[]
  readonly #buckets: Float64Array

  constructor(boundsSeconds: readonly number[]) {
    this.#boundsSeconds = boundsSeconds
    this.#buckets = new Float64Array(boundsSeconds.length + 1)
  }

  record(durationMs: number): void {
    const seconds = durationMs / 1000
    let bucket = 0
    while (bucket < this.#boundsSeconds.length && seconds > this.#boundsSeconds[bucket]!) bucket++
    this.#buckets[bucket]! += 1
    this.#sumSeconds += seconds
    this.count++
  }

  *values(name: string, labels: MetricValue['labels'] = {}): Iterable<MetricValue> {
    let value = 0
    for (const [i, count] of this.#buckets.entries()) {
      value += count
      yield { metricName: `${name}_bucket`, labels: { ...labels, le: this.#boundsSeconds[i] ?? '+Inf' }, value }
    }
    yield { metricName: `${name}_sum`, labels, value: this.#sumSeconds }
    yield { metricName: `${name}_count`, labels, value: this.count }
  }
}
