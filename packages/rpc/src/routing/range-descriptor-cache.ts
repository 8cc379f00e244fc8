import { countWhile, type Key, type RangeId } from '@cordillera/base'
import { type Descriptor, isNewerDescriptor, spansOverlap } from '@cordillera/ranges'

/**
 * Descriptors sorted by start key. No two overlap, and no range appears twice.
 *
 * A descriptor replaces those that it overlaps or that have its range id. It is ignored unless it
 * is newer than all of them, so epochs never go back. The cache may have gaps, for example while
 * only one half of a split is known.
 *
 * It corresponds to CockroachDB's range cache, and to the region cache of TiKV's clients. Unlike
 * those, it holds no leaders: each range has a `LeaderTracker` for that.
 */
export class RangeDescriptorCache {
  readonly #sorted: Descriptor[] = []
  readonly #byRange = new Map<RangeId, Descriptor>()

  find(key: Key): Descriptor | undefined {
    const found = this.#sorted[this.#startingAbove(key) - 1]
    return found === undefined || (found.end !== null && key >= found.end) ? undefined : found
  }

  /** The range that holds the keys just below `end` (null: the end of the key space). */
  findBelow(end: Key | null): Descriptor | undefined {
    const found = this.#lastStartingBelow(end)
    if (found === undefined || found.end === null) return found
    return end === null || found.end < end ? undefined : found
  }

  /**
   * The key to look up after {@link findBelow} has found nothing. It lies in the gap below `end`,
   * and close to `end`, so one lookup is usually enough however many ranges the gap has.
   */
  missingBelow(end: Key | null): Key {
    const gapStart = this.#lastStartingBelow(end)?.end ?? ''
    const near = keyNearBelow(end)
    return near > gapStart ? near : gapStart
  }

  get(rangeId: RangeId): Descriptor | undefined {
    return this.#byRange.get(rangeId)
  }

  /** In key order. */
  all(): readonly Descriptor[] {
    return this.#sorted
  }

  /** Returns the descriptors that this one replaced, or undefined if it was ignored. */
  tryLearn(descriptor: Descriptor): readonly Descriptor[] | undefined {
    const { start, end, rangeId } = descriptor
    if (end !== null && start >= end) return undefined
    let from = this.#startingAbove(start)
    if (from > 0 && spansOverlap(this.#sorted[from - 1]!, descriptor)) from--
    let to = from
    while (to < this.#sorted.length && spansOverlap(this.#sorted[to]!, descriptor)) to++
    const replaced = this.#sorted.slice(from, to)
    const former = this.#byRange.get(rangeId)
    const elsewhere = former !== undefined && !replaced.includes(former)
    if (elsewhere) replaced.push(former)
    for (const known of replaced) if (!isNewerDescriptor(descriptor, known)) return undefined

    this.#sorted.splice(from, to - from, descriptor)
    if (elsewhere) this.#sorted.splice(this.#sorted.indexOf(former), 1)
    for (const known of replaced) this.#byRange.delete(known.rangeId)
    this.#byRange.set(rangeId, descriptor)
    return replaced
  }

  #lastStartingBelow(end: Key | null): Descriptor | undefined {
    return this.#sorted[countWhile(this.#sorted, ({ start }) => end === null || start < end) - 1]
  }

  /** The index of the first descriptor whose start is above `key`. */
  #startingAbove(key: Key): number {
    let low = 0
    let high = this.#sorted.length
    while (low < high) {
      const middle = (low + high) >>> 1
      if (this.#sorted[middle]!.start > key) high = middle
      else low = middle + 1
    }
    return low
  }
}

/** Most keys have no direct predecessor, so a few keys may lie between the result and `end`. */
function keyNearBelow(end: Key | null): Key {
  const high = '\xff'.repeat(8)
  if (end === null) return high
  const last = end.charCodeAt(end.length - 1)
  return end.slice(0, -1) + (last > 0 ? String.fromCharCode(last - 1) + high : '')
}
