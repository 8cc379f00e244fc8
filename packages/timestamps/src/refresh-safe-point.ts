import type { TimestampIssuer } from './timestamp-oracle.js'
import type { TimestampSource } from './timestamp-source.js'

/**
 * Reports this node's snapshots and fetches the safe point now. If this node runs the oracle, it
 * also moves the safe point without waiting for the next tick. Other reports hold it back as usual.
 */
export function refreshSafePoint(
  oracle: TimestampIssuer,
  timestamps: Pick<TimestampSource, 'request' | 'recountSnapshots'>,
): void {
  timestamps.recountSnapshots()
  // The second request follows only if the safe point has moved.
  fetchSafePoint(timestamps, () => oracle.advanceSafePoint(() => fetchSafePoint(timestamps)))
}

/** Asks the oracle for no timestamps. The request reports the snapshots, like any other. */
export function fetchSafePoint(timestamps: Pick<TimestampSource, 'request'>, onFetched = (): void => {}): void {
  timestamps.request({ claim: () => ({ count: 0, grant: () => onFetched(), release: () => {} }) })
}
