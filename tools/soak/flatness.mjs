/**
 * Memory and disk first grow up to their limits, so the warm-up does not count. It lasts until the
 * node has filled four segments of the Raft log, which is the most that it keeps at this load, and
 * more than its caches hold. It also outlasts the ten minutes for which ranges remember clients.
 */
const WARM_UP = { logMiB: 4 * 64, minutes: 10 }
/** Each half of the remaining time must span several flushes, compactions and log segments. */
const HALF_MINUTES_MIN = 10

/**
 * How far each measure may rise from the first half to the second, in MiB. The disk's margin is two
 * log segments. At the usual pace, a log that is never cut grows by twice that.
 */
export const RISE_MIB_MAX = { 'node memory': 64, 'node heap': 16, 'node disk': 128, 'client heap': 16 }

/**
 * Compares the floors of the two halves. Garbage and compactions make peaks, but only a leak lifts
 * the floor. Returns undefined if the run is too short to judge.
 *
 * @param {Record<string, number>[]} samples of one process, with `minutes`, `logMiB` and the measures
 */
export function judgeFlatness(samples) {
  const warm = samples.filter(
    ({ minutes, logMiB }) => logMiB >= WARM_UP.logMiB && minutes - samples[0].minutes >= WARM_UP.minutes,
  )
  const halfMinutes = warm.length === 0 ? 0 : (warm.at(-1).minutes - warm[0].minutes) / 2
  if (halfMinutes < HALF_MINUTES_MIN) return undefined
  const middle = warm.findIndex(({ minutes }) => minutes > warm[0].minutes + halfMinutes)
  return Object.entries(RISE_MIB_MAX).map(([measure, riseMax]) => {
    const [first, second] = [warm.slice(0, middle), warm.slice(middle)].map((half) => floorOf(half, measure))
    return { measure, first, second, isFlat: second - first <= riseMax }
  })
}

/** The lower quartile. */
function floorOf(samples, measure) {
  return samples.map((sample) => sample[measure]).sort((a, b) => a - b)[samples.length >> 2]
}
