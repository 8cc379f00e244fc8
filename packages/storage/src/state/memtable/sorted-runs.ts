import type { Key } from '@cordillera/base'

/**
 * A lazily sorted key set. Adding is a push. Reading sorts the new keys and merges runs of similar
 * size, so there are O(log n) runs and each key is merged O(log n) times.
 */
export class SortedRuns {
  #added: Key[] = []
  /** Longest first; each more than twice as long as the next. */
  readonly #runs: (readonly Key[])[] = []

  /** `key` must not have been added before. */
  add(key: Key): void {
    this.#added.push(key)
  }

  /** Disjoint sorted runs. The list is valid until the next call; the runs are immutable. */
  settled(): readonly (readonly Key[])[] {
    if (this.#added.length > 0) {
      let run: readonly Key[] = this.#added.sort()
      this.#added = []
      while (this.#runs.length > 0 && this.#runs[this.#runs.length - 1]!.length <= 2 * run.length) {
        run = merge(this.#runs.pop()!, run)
      }
      this.#runs.push(run)
    }
    return this.#runs
  }
}

/** The position of the first key that is not below `key`. */
export function lowerBound(run: readonly Key[], key: Key): number {
  let low = 0
  let high = run.length
  while (low < high) {
    const middle = (low + high) >>> 1
    if (run[middle]! < key) low = middle + 1
    else high = middle
  }
  return low
}

function merge(a: readonly Key[], b: readonly Key[]): Key[] {
  const merged = new Array<Key>(a.length + b.length)
  let i = 0
  let j = 0
  for (let at = 0; at < merged.length; at++) {
    merged[at] = j >= b.length || (i < a.length && a[i]! < b[j]!) ? a[i++]! : b[j++]!
  }
  return merged
}
