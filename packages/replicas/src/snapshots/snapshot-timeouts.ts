import { assertShorter } from '@cordillera/base'

/**
 * The sender cancels a Raft snapshot after this silence. It is long, because a cancelled snapshot
 * starts again from the beginning.
 */
export const IDLE_TIMEOUT_MS = 60_000

/** How often the sender repeats an offer. */
export const OFFER_MS = 5_000
// It repeats its offer before it cancels the snapshot.
assertShorter(OFFER_MS, IDLE_TIMEOUT_MS)

/** How often the receiver shows that it is alive while it installs a snapshot. */
export const ALIVE_MS = 5_000
// The sender does not cancel a snapshot that is being installed.
assertShorter(ALIVE_MS, IDLE_TIMEOUT_MS)
