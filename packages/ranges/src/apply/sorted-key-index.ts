import { countWhile, type Key } from '@cordillera/base'
import { type Span, spanContains } from '../descriptors/descriptor.js'

/** Sorting this many keys takes a few milliseconds. */
const RUN_KEYS_MAX = 16_384
/** Every lookup checks the unsorted keys one by one. Sorting fewer would leave many tiny runs. */
const UNSORTED_KEYS_MAX = 256

/** Finds keys by span. Each search sorts at most one run of keys, so none blocks for long. */
export class SortedKeyIndex {
  readonly #runs: Key[][] = []
  readonly #unsorted: Key[]
  #size: number

  constructor(keys: Iterable<Key>) {
    this.#unsorted = [...keys]
    this.#size = this.#unsorted.length
  }

  /** A key that was added twice counts twice. */
  get size(): number {
    return this.#size
  }

  add(key: Key): void {
    this.#unsorted.push(key)
    this.#size++
  }

  /** Returns undefined if the span has more than `keysMax` keys. */
  tryKeysWithin(span: Span, keysMax: number): Set<Key> | undefined {
    if (this.#unsorted.length > UNSORTED_KEYS_MAX) this.#runs.push(this.#unsorted.splice(-RUN_KEYS_MAX).sort())
    const parts = [this.#unsorted.filter((key) => spanContains(span, key))]
    let count = parts[0]!.length
    for (const run of this.#runs) {
      if (count > keysMax) break
      const from = countWhile(run, (key) => key < span.start)
      const to = countWhile(run, (key) => span.end === null || key < span.end)
      if (to <= from) continue
      parts.push(run.slice(from, to))
      count += to - from
    }
    return count > keysMax ? undefined : new Set(parts.flat())
  }
}
