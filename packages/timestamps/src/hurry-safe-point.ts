import type { TimestampIssuer } from './oracle.js'
import type { TimestampSource } from './timestamp-source.js'

/**
 * Moves the safe point of a lone node now, instead of at the oracle's next tick. Open snapshots
 * hold it back as usual. In a cluster it does nothing, because the other nodes must report first.
 */
export function hurrySafePoint(oracle: TimestampIssuer, timestamps: Pick<TimestampSource, 'ask'>): void {
  if (!oracle.isAlone()) return
  // The first request reports the snapshots, and the second fetches the new safe point.
  fetchSafePoint(timestamps, () => oracle.advanceSafePoint(() => fetchSafePoint(timestamps)))
}

/** Asks the oracle for no timestamps. The request reports the snapshots, like any other. */
export function fetchSafePoint(timestamps: Pick<TimestampSource, 'ask'>, onFetched = (): void => {}): void {
  timestamps.ask({ claim: () => ({ count: 0, grant: () => onFetched(), release: () => {} }) })
}
