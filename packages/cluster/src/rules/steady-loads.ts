import type { RangeId } from '@cordillera/base'
import type { RangePicture } from './cluster-picture.js'
import { activityOf, scaleRates } from './resources.js'

/**
 * A range's share of the requests is averaged over at most this long. That evens out noise, and
 * still follows a slow drift.
 */
const WINDOW_MS = 60_000
/** A share that has grown or shrunk by this factor has really changed, and its average restarts. */
const JUMP_FACTOR = 2
/** A leader measures the load of a new range and samples its keys within this time. */
export const SETTLING_MS = 9_000

interface Average {
  share: number
  sinceMs: number
  atMs: number
}

/**
 * Keeps noise in the reported loads from moving leaders. A leader cannot do that: its average would
 * restart with every transfer, and so cause the next one.
 *
 * It averages each range's *share* of all requests. So nothing lags when the whole cluster speeds
 * up, as it does after a move that has helped.
 */
export class SteadyLoads {
  #averages = new Map<RangeId, Average>()

  smooth(ranges: readonly RangePicture[], nowMs: number): RangePicture[] {
    const total = ranges.reduce((sum, range) => sum + activityOf(range), 0)
    const former = this.#averages
    this.#averages = new Map()
    return ranges.map((range) => {
      const share = total === 0 ? 0 : activityOf(range) / total
      if (share === 0 || nowMs - range.lastChangedMs < SETTLING_MS) return range
      const { rangeId } = range.descriptor
      const average = advance(former.get(rangeId), share, nowMs)
      this.#averages.set(rangeId, average)
      return average.share === share ? range : { ...range, ...scaleRates(range, average.share / share) }
    })
  }
}

function advance(average: Average | undefined, share: number, nowMs: number): Average {
  if (average === undefined || share > average.share * JUMP_FACTOR || share < average.share / JUMP_FACTOR)
    return { share, sinceMs: nowMs, atMs: nowMs }
  if (nowMs === average.atMs) return average
  const weight = Math.min(1, (nowMs - average.atMs) / Math.min(WINDOW_MS, nowMs - average.sinceMs))
  average.share += (share - average.share) * weight
  average.atMs = nowMs
  return average
}
