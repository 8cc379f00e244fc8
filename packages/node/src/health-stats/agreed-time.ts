/**
 * The median of this machine's time and those of the others, which must be in ascending order.
 *
 * An even number of clocks has two medians. Then the one that is nearer to `clusterMs` counts. That
 * is an estimate of the cluster's time, and may be far too low. So without better evidence, the
 * lower median wins, and no single clock can pull the result ahead.
 */
export function agreedTime(ownMs: number, othersMs: readonly number[], clusterMs: number): number {
  const low = timeAtRank(ownMs, othersMs, othersMs.length >> 1)
  const high = timeAtRank(ownMs, othersMs, (othersMs.length + 1) >> 1)
  return clusterMs > (low + high) / 2 ? high : low
}

/** The element at `rank` if `ownMs` were inserted into the sorted list. */
function timeAtRank(ownMs: number, othersMs: readonly number[], rank: number): number {
  if (rank > 0 && ownMs < othersMs[rank - 1]!) return othersMs[rank - 1]!
  return rank < othersMs.length ? Math.min(ownMs, othersMs[rank]!) : ownMs
}
