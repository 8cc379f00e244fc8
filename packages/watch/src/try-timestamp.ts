import type { Clock, Version } from '@cordillera/base'
import type { Span } from '@cordillera/ranges'
import { NO_KEYS, type SnapshotSource } from '@cordillera/timestamps'

/**
 * Covers a usual election in the system range. After that, the caller should learn of the outage.
 */
const TIMESTAMP_MS = 2_000

/** The pause after a number of attempts in a row that brought no progress. */
export function backoffMs(attempts: number): number {
  return Math.min(2 ** attempts, 250)
}

export interface TimestampDeps {
  readonly snapshots: SnapshotSource
  readonly clock: Clock
}

/** Like `ReadSnapshotTracker.open`, but resolves to 0 if the oracle does not answer in time. */
export function tryOpenSnapshot(
  { snapshots, clock }: TimestampDeps,
  spans: readonly Span[],
  at: Version = 0,
): Promise<Version> {
  return new Promise((resolve, reject) => {
    snapshots.open(
      at,
      clock.now() + TIMESTAMP_MS,
      (error, opened) => (error === undefined || error.code === 'UNAVAILABLE' ? resolve(opened) : reject(error)),
      spans,
    )
  })
}

/** Gets a fresh timestamp, or checks that `at` was issued. Resolves to 0 during an outage. */
export async function tryTimestamp(deps: TimestampDeps, at: Version = 0): Promise<Version> {
  const opened = await tryOpenSnapshot(deps, NO_KEYS, at)
  if (opened > 0) deps.snapshots.close(opened, false, NO_KEYS)
  return opened
}
