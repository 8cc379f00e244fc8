/** A name with its labels, such as `requests_total{protocol="http"}`, and the current value. */
export type Series = readonly [name: string, value: number]

/** Records without allocating. General libraries hash the labels of every sample. */
export class DurationHistogram {
  count = 0
  #sumSeconds = 0
  readonly #boundsSeconds: readonly number[]
  readonly #buckets: Float64Array

  constructor(boundsSeconds: readonly number[]) {
    this.#boundsSeconds = boundsSeconds
    this.#buckets = new Float64Array(boundsSeconds.length + 1)
  }

  record(durationMs: number, count = 1): void {
    const seconds = durationMs / 1000
    let bucket = 0
    while (bucket < this.#boundsSeconds.length && seconds > this.#boundsSeconds[bucket]!) bucket++
    this.#buckets[bucket]! += count
    this.#sumSeconds += seconds * count
    this.count += count
  }

  /** Unlike in {@link series}, a bucket does not include those before it. */
  countIn(bucket: number): number {
    return this.#buckets[bucket]!
  }

  *series(name: string, labels?: string): Iterable<Series> {
    const [before, all] = labels === undefined ? ['', ''] : [`${labels},`, `{${labels}}`]
    let value = 0
    for (const [i, count] of this.#buckets.entries()) {
      value += count
      yield [`${name}_bucket{${before}le="${this.#boundsSeconds[i] ?? '+Inf'}"}`, value]
    }
    yield [`${name}_sum${all}`, this.#sumSeconds]
    yield [`${name}_count${all}`, this.count]
  }
}
