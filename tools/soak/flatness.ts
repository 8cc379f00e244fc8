/**
 * Memory and disk first grow up to their limits, so the warm-up does not count. It lasts until the
 * node has filled four segments of the Raft log, which is the most that it keeps at this load, and
 * more than its caches hold. It also outlasts the ten minutes for which ranges remember clients.
 */
const WARM_UP = { logMiB: 4 * 64, minutes: 10 }
/** Each half of the remaining time must span several flushes, compactions and log segments. */
const HALF_MINUTES_MIN = 10

/**
 * The *floor* of a measure is a low `quantile` of its samples. It may rise by `riseMax` from the
 * first half to the second.
 *
 * The disk's margin is two log segments. At the usual pace, a log that is never cut grows by more
 * than twice that. Between two cleanings, a scan may come to cost many times its margin, so its
 * floor is closer to the minimum.
 */
export const MEASURES: Record<string, { unit: string; riseMax: number; quantile: number }> = {
  'node memory': { unit: 'MiB', riseMax: 64, quantile: 0.25 },
  'node heap': { unit: 'MiB', riseMax: 16, quantile: 0.25 },
  'node disk': { unit: 'MiB', riseMax: 128, quantile: 0.25 },
  'client heap': { unit: 'MiB', riseMax: 16, quantile: 0.25 },
  'queue scan': { unit: 'ms', riseMax: 5, quantile: 0.1 },
  'cache scan': { unit: 'ms', riseMax: 5, quantile: 0.1 },
  'series scan': { unit: 'ms', riseMax: 5, quantile: 0.1 },
}

/** Also has a value for each of the `MEASURES`. */
export interface Sample extends Record<string, number> {
  minutes: number
  logMiB: number
}

/**
 * Compares the floors of the two halves. Garbage, faults and compactions make peaks, and a moved
 * range makes a dip, but only a leak lifts the floor. Returns undefined if the run is too short to
 * judge. All samples must come from one process.
 */
export function judgeFlatness(samples: Sample[]) {
  const warm = samples.filter(
    ({ minutes, logMiB }) => logMiB >= WARM_UP.logMiB && minutes - samples[0]!.minutes >= WARM_UP.minutes,
  )
  const halfMinutes = warm.length === 0 ? 0 : (warm.at(-1)!.minutes - warm[0]!.minutes) / 2
  if (halfMinutes < HALF_MINUTES_MIN) return undefined
  const middle = warm.findIndex(({ minutes }) => minutes > warm[0]!.minutes + halfMinutes)
  return Object.entries(MEASURES).map(([measure, { riseMax }]) => {
    const [first, second] = [floorOf(warm.slice(0, middle), measure), floorOf(warm.slice(middle), measure)]
    return { measure, first, second, isFlat: second - first <= riseMax }
  })
}

function floorOf(samples: Sample[], measure: string) {
  const sorted = samples.map((sample) => sample[measure]!).sort((a, b) => a - b)
  return sorted[Math.floor(sorted.length * MEASURES[measure]!.quantile)]!
}
