import { countWhile, type Key, keyAfter, type Random } from '@cordillera/base'
import {
  type BoundCandidate,
  chooseBound,
  keyOfCommand,
  PREFIXED_KEY_BYTES_MAX,
  type Span,
  spanContains,
  splitBound,
} from '@cordillera/ranges'
import type { RequestSampler } from '@cordillera/replicas'
import type { RangeRequest } from '@cordillera/rpc'
import type { LoadSplit } from '../rules/cluster-state.js'

/** Each half has 256, so chance moves the fraction of a side by only about three points. */
const SAMPLES = 512
/** Fills `SAMPLES` in under seven seconds, which is within `SETTLING_MS`. */
export const SAMPLES_PER_SEC = 80
/**
 * A few large requests a second can fill a link. Their range must not wait a minute for its split.
 */
export const SAMPLES_MIN = 64
/** Leaves room for noise below one half. A more lopsided split would relieve little. */
const SIDE_FRACTION_MIN = 0.35
/** If one key has most of the requests, no split can halve the load. */
const HOT_FRACTION_MIN = 0.5

/**
 * Finds keys that halve a range's load, from a uniform sample of recent requests. A request that is
 * not sampled costs one subtraction.
 *
 * Each side must get over `SIDE_FRACTION_MIN` of both the older and the newer half of the samples.
 * This avoids useless splits under a moving load, such as ascending keys. A scan that crosses the
 * key counts for neither side.
 *
 * This is the key search of load-based splitting. CockroachDB counts the requests on both sides of
 * a few candidate keys, whereas we keep the latest samples and sort them.
 */
export class LoadSplitSampler implements RequestSampler {
  readonly #random: Random
  /** Ring buffers. Sample `i` covers `[starts[i], ends[i])`, and a null end is unbounded. */
  readonly #starts: Key[] = []
  readonly #ends: (Key | null)[] = []
  #oldest = 0
  #seconds = 0
  /** The mean number of requests per sample. */
  #stride = 1
  /** Requests until the next sample. */
  #skip = 0

  constructor(random: Random) {
    this.#random = random
  }

  onSecond(requestsPerSec: number): void {
    this.#seconds++
    this.#stride = Math.max(1, Math.round(requestsPerSec / SAMPLES_PER_SEC))
  }

  onGet(key: Key): void {
    for (; this.#skip < 1; this.#skip += this.#gap()) this.#addKey(key)
    this.#skip--
  }

  onRequest(request: RangeRequest): void {
    switch (request.kind) {
      case 'write':
        for (; this.#skip < request.count; this.#skip += this.#gap()) {
          this.#addKey(keyOfCommand(request.block, this.#skip))
        }
        this.#skip -= request.count
        return
      case 'read':
        for (; this.#skip < request.keys.length; this.#skip += this.#gap()) this.#addKey(request.keys[this.#skip]!)
        this.#skip -= request.keys.length
        return
      case 'scan':
        for (; this.#skip < 1; this.#skip += this.#gap()) this.#add(request.start, request.end)
        this.#skip--
        return
      default: // Other requests have no key.
    }
  }

  /** Returns a short bound strictly inside `span`, or else the obstacle, if the samples show one. */
  verdict(span: Span): LoadSplit | undefined {
    const count = this.#starts.length
    if (count < (this.#seconds * SAMPLES_PER_SEC > SAMPLES ? SAMPLES_MIN : SAMPLES)) return undefined
    const half = count >> 1
    const oldest = this.#oldest
    const starts = inOrder(this.#starts, oldest)
    const ends = inOrder(this.#ends, oldest)
    const older = smallerSide(starts.slice(0, half), ends.slice(0, half))
    const newer = smallerSide(starts.slice(half), ends.slice(half))
    const sortedEnds = ends.filter((end) => end !== null).sort()
    const candidates: BoundCandidate[] = []
    // Keys nearer to either end leave too little load on that side.
    const sorted = [...starts].sort()
    const middle = sorted.slice(SIDE_FRACTION_MIN * count, count - SIDE_FRACTION_MIN * count + 1)
    for (const key of new Set(middle)) {
      if (!maySplit(span, key)) continue
      const least = Math.min(older(key), newer(key))
      if (least <= SIDE_FRACTION_MIN * half) continue
      // Every sample that ends before the key also ends before the bound.
      const lastEnd = sortedEnds[countWhile(sortedEnds, (end) => end <= key) - 1]!
      const bound = splitBound(lastEnd < span.start ? span.start : lastEnd, key)
      candidates.push({ key: bound, offBy: 1 / 2 - least / half })
    }
    const best = chooseBound(candidates)
    if (best !== undefined) return { kind: 'key', key: best }
    const hot = hotKey(starts, ends)
    if (hot !== undefined && spanContains(span, hot)) return { kind: 'one-hot-key', key: hot }
    const latest = starts.at(-1)!
    return hasMoved(starts) && spanContains(span, latest) ? { kind: 'moving-keys', key: latest } : undefined
  }

  #gap(): number {
    return 1 + this.#random.below(2 * this.#stride - 1)
  }

  #addKey(key: Key): void {
    this.#add(key, keyAfter(key))
  }

  #add(start: Key, end: Key | null): void {
    this.#starts[this.#oldest] = start
    this.#ends[this.#oldest] = end
    this.#oldest = (this.#oldest + 1) % SAMPLES
  }
}

/** A scan's bound may be longer than any key. */
function maySplit(span: Span, key: Key): boolean {
  return key !== span.start && spanContains(span, key) && key.length <= PREFIXED_KEY_BYTES_MAX
}

/** Returns a function that counts the samples on the less busy side of a key. */
function smallerSide(starts: Key[], ends: readonly (Key | null)[]): (key: Key) => number {
  const sortedStarts = starts.sort()
  const sortedEnds = ends.filter((end) => end !== null).sort()
  return (key) => {
    const left = countWhile(sortedEnds, (end) => end <= key)
    const right = starts.length - countWhile(sortedStarts, (start) => start < key)
    return Math.min(left, right)
  }
}

/** True if most of the newer samples lie on one side of most of the older ones. */
function hasMoved(starts: readonly Key[]): boolean {
  const half = starts.length >> 1
  const [older, newer] = [starts.slice(0, half).sort(), starts.slice(half).sort()]
  const [low, high] = [half >> 2, half - (half >> 2)]
  return older[high]! < newer[low]! || newer[high]! < older[low]!
}

function hotKey(starts: readonly Key[], ends: readonly (Key | null)[]): Key | undefined {
  const counts = new Map<Key, number>()
  for (const [i, key] of starts.entries()) {
    if (ends[i] !== keyAfter(key)) continue
    const count = (counts.get(key) ?? 0) + 1
    if (count > HOT_FRACTION_MIN * starts.length) return key
    counts.set(key, count)
  }
  return undefined
}

function inOrder<T>(ring: readonly T[], oldest: number): T[] {
  return ring.slice(oldest).concat(ring.slice(0, oldest))
}
