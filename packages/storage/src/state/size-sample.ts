import { countWhile, type Key } from '@cordillera/base'
import type { Span } from '@cordillera/ranges'

/**
 * A sampled key stands for this fraction of the bytes before it. A million rows leave 4,400 keys.
 */
const STEP_FRACTION = 1 / 512

/** Estimates how many bytes of some rows lie in a span. It is exact while the rows are few. */
export class SizeSample {
  readonly #samples: { readonly key: Key; readonly bytes: number }[] = []
  /** The bytes before each sample in key order, and then the total. Built on demand. */
  #sums = [0]
  #skippedBytes = 0
  #stepBytes = 0

  add(key: Key, bytes: number): void {
    this.#skippedBytes += bytes
    if (this.#skippedBytes < this.#stepBytes) return
    this.#samples.push({ key, bytes: this.#skippedBytes })
    this.#stepBytes += this.#skippedBytes * STEP_FRACTION
    this.#skippedBytes = 0
  }

  addAll(other: SizeSample): void {
    for (const { key, bytes } of other.#samples) this.add(key, bytes)
  }

  bytesIn({ start, end }: Span): number {
    const samples = this.#samples
    if (this.#sums.length <= samples.length) {
      samples.sort((a, b) => (a.key < b.key ? -1 : Number(a.key > b.key)))
      this.#sums = [0]
      for (const { bytes } of samples) this.#sums.push(this.#sums.at(-1)! + bytes)
    }
    const before = (bound: Key | null) => this.#sums[countWhile(samples, ({ key }) => bound === null || key < bound)]!
    return before(end) - before(start)
  }
}
