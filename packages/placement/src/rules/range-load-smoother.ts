import type { RangeId } from '@cordillera/base'
import { bottleneckResources } from './bottleneck.js'
import type { ClusterState, ReportedRange } from './cluster-state.js'
import { activityOf, leaderUsage, type RequestRates, scaleRates } from './resources.js'

/**
 * A range's fraction of the requests is averaged over at most this long. That evens out noise, and
 * still follows a slow drift.
 */
const WINDOW_MS = 60_000
/**
 * A fraction that has grown or shrunk by this factor has really changed, and its average restarts.
 */
const JUMP_FACTOR = 2
/** A leader measures the load of a new range and samples its keys within this time. */
const SETTLING_MS = 9_000
/**
 * The time over which a load that has moved to other ranges comes to count as lasting. Spreading a
 * hot spot takes about a minute, which is wasted on one that moves on sooner.
 */
const LASTING_MS = 100_000
/**
 * The rules wait while more than this fraction of the load is new. So they follow a hot spot with
 * four fifths of the load after a minute and a half, and one with half of it after 40 seconds.
 */
const NEW_FRACTION_MAX = 1 / 3

interface Average {
  /** The epoch's version. A split or merge restarts the average. */
  readonly version: number
  readonly sinceMs: number
  readonly fraction: number
  /** A slower average, which does not restart when the fraction jumps. */
  readonly lastingFraction: number
}

/**
 * Keeps noise and passing hot spots from moving leaders. A leader cannot do that: its average would
 * restart with every transfer, and so cause the next one.
 *
 * It averages each range's fraction of all requests. So nothing lags when the whole cluster
 * speeds up, as it does after a move that has helped.
 */
export class RangeLoadSmoother {
  #averages = new Map<RangeId, Average>()
  #atMs = 0
  #bottlenecks = ''
  /** See `PlacementSettings.isLoadNew`. */
  isLoadNew = false

  smooth({ ranges, nodes, nowMs }: Pick<ClusterState, 'ranges' | 'nodes' | 'nowMs'>): ReportedRange[] {
    const bottlenecks = bottleneckResources(nodes).join()
    const fractionOf = fractionsUnder(bottlenecks, ranges)
    const formerFractionOf = bottlenecks === this.#bottlenecks ? fractionOf : fractionsUnder(this.#bottlenecks, ranges)
    const former = this.#averages
    const elapsedMs = nowMs - this.#atMs
    // A new bottleneck has its own half minute of evidence.
    const isWatching = bottlenecks !== '' && bottlenecks === this.#bottlenecks
    this.#bottlenecks = bottlenecks
    this.#averages = new Map()
    this.#atMs = nowMs
    let newFraction = 0
    /** The lasting part of the load of the range that was split last. Its right half comes next. */
    let splitPart = 1
    const smoothed = ranges.map((range) => {
      const latest = fractionOf(range)
      if (latest === 0) return range
      const { rangeId, epoch } = range.descriptor
      const { version } = epoch
      const isYoung = nowMs - range.lastChangedMs < SETTLING_MS
      const known = former.get(rangeId) ?? { version, sinceMs: nowMs, fraction: 0, lastingFraction: 0 }
      const isReshaped = known.version !== version || (isYoung && known.fraction === 0)
      if (known.version !== version) splitPart = Math.min(1, known.lastingFraction / known.fraction)
      // Other bottlenecks may measure the same load differently.
      const average = known.fraction * (latest / (formerFractionOf(range) || latest))
      const restarts = isReshaped || isYoung || latest > average * JUMP_FACTOR || latest < average / JUMP_FACTOR
      const sinceMs = restarts ? nowMs : known.sinceMs
      const fraction = restarts ? latest : blend(average, latest, elapsedMs, Math.min(WINDOW_MS, nowMs - sinceMs))
      const lastingBefore = isReshaped ? splitPart * latest : known.lastingFraction
      const lastingFraction = isWatching ? blend(lastingBefore, latest, elapsedMs, LASTING_MS) : latest
      this.#averages.set(rangeId, { version, sinceMs, fraction, lastingFraction })
      newFraction += Math.max(0, fraction - lastingFraction)
      return fraction === latest ? range : { ...range, ...scaleRates(range, fraction / latest) }
    })
    this.isLoadNew = newFraction > NEW_FRACTION_MAX
    return smoothed
  }
}

/**
 * Returns a function that gives a range's fraction of all requests, as these bottlenecks measure
 * it.
 */
function fractionsUnder(bottlenecks: string, ranges: readonly RequestRates[]): (range: RequestRates) => number {
  const sizeOf = bottlenecks === 'cpu' ? cpuTimeOf : activityOf
  const total = ranges.reduce((sum, range) => sum + sizeOf(range), 0)
  return (range) => (total === 0 ? 0 : sizeOf(range) / total)
}

/** Large values would hide the many small requests that keep a CPU busy. */
function cpuTimeOf(rates: RequestRates): number {
  return leaderUsage(rates, 0).cpu
}

/** One step of a moving average. */
function blend(average: number, latest: number, elapsedMs: number, windowMs: number): number {
  return elapsedMs === 0 ? average : average + (latest - average) * Math.min(1, elapsedMs / windowMs)
}
