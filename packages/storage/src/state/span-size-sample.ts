import { countWhile, type Key } from '@cordillera/base'
import { type Span, spanContains } from '@cordillera/ranges'

/**
 * A sampled key stands for this fraction of the bytes before it. A million rows leave 4,400 keys.
 */
const STEP_FRACTION = 1 / 512
/** New samples that may stay unsorted. Otherwise every write would cost the next estimate a sort. */
const UNSORTED_MAX = 128

/** Estimates how many bytes of some rows lie in a span. It is exact while the rows are few. */
export class SpanSizeSample {
  readonly #samples: { readonly key: Key; readonly bytes: number }[] = []
  /** The keys of the first samples, which are in order. Later samples follow as they were added. */
  #sortedKeys: Key[] = []
  /** The bytes before each sorted sample, and then their total. */
  #sums = [0]
  #skippedBytes = 0
  #stepBytes = 0

  add(key: Key, bytes: number): void {
    if (this.trySkip(bytes)) return
    const sampledBytes = this.#skippedBytes + bytes
    this.#samples.push({ key, bytes: sampledBytes })
    this.#stepBytes += sampledBytes * STEP_FRACTION
    this.#skippedBytes = 0
  }

  /** Counts a row, unless {@link add} must be called because it needs the key. */
  trySkip(bytes: number): boolean {
    if (this.#skippedBytes + bytes >= this.#stepBytes) return false
    this.#skippedBytes += bytes
    return true
  }

  addAll(other: SpanSizeSample): void {
    for (const { key, bytes } of other.#samples) this.add(key, bytes)
  }

  bytesIn(span: Span): number {
    if (this.#samples.length - this.#sortedKeys.length > UNSORTED_MAX) this.#sort()
    const keys = this.#sortedKeys
    const before = (bound: Key | null) => this.#sums[countWhile(keys, (key) => bound === null || key < bound)]!
    let total = before(span.end) - before(span.start)
    for (const { key, bytes } of this.#samples.slice(keys.length)) if (spanContains(span, key)) total += bytes
    return total
  }

  #sort(): void {
    this.#samples.sort((a, b) => (a.key < b.key ? -1 : Number(a.key > b.key)))
    this.#sortedKeys = this.#samples.map(({ key }) => key)
    this.#sums = [0]
    for (const { bytes } of this.#samples) this.#sums.push(this.#sums.at(-1)! + bytes)
  }
}
