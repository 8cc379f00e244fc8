import type { Key } from '@cordillera/base'
import { type Span, spanContains } from '@cordillera/ranges'
import { addRates, type RequestRates, scaleRates } from '../rules/resources.js'

interface RangeLoad extends RequestRates {
  readonly isLoadKnown: boolean
}

/**
 * Estimates the load of a range after a split or merge, until its leader has measured it. Otherwise
 * a node whose busy range has just split would look idle, and would be given more.
 */
export class SplitMergeLoadEstimator {
  /** The halves that have not been reported yet, by start key. */
  readonly #unclaimed = new Map<Key, RangeLoad>()

  /** Returns the estimate for a new span, given the ranges that it overlaps. */
  take(span: Span, replaced: readonly (RangeLoad & { readonly descriptor: Span })[]): RangeLoad | undefined {
    const parts: RangeLoad[] = []
    for (const [start, load] of this.#unclaimed) {
      if (!spanContains(span, start)) continue
      parts.push(load)
      this.#unclaimed.delete(start)
    }
    for (const former of replaced) {
      const restStart = startOfRest(former.descriptor, span)
      const part = restStart === undefined ? former : half(former)
      if (restStart !== undefined) this.#unclaimed.set(restStart, part)
      parts.push(part)
    }
    return parts.length === 0 ? undefined : parts.reduce(sum)
  }
}

/** Where the part of `whole` outside `taken` starts, if there is one. */
function startOfRest(whole: Span, taken: Span): Key | undefined {
  if (whole.start < taken.start) return whole.start
  return taken.end !== null && spanContains(whole, taken.end) ? taken.end : undefined
}

function half(load: RangeLoad): RangeLoad {
  return { isLoadKnown: load.isLoadKnown, ...scaleRates(load, 1 / 2) }
}

function sum(a: RangeLoad, b: RangeLoad): RangeLoad {
  return { isLoadKnown: a.isLoadKnown && b.isLoadKnown, ...addRates(a, b) }
}
