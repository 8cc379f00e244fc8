import { assertShorter } from '@cordillera/base'

/** {@link safeMs} leaves only 5 s of this shortest TTL, which is two renewal intervals. */
const SESSION_TTL_MS_MIN = 10_000
/** A dead holder blocks its locks for a whole TTL, so the default is not far above the minimum. */
export const SESSION_TTL_MS = { min: SESSION_TTL_MS_MIN, default: 15_000, max: 3_600_000 } as const
/** The pause before a failed call is repeated. */
export const FAILED_CALL_PAUSE_MS = 300
// A session has at least ten attempts to renew before it expires.
assertShorter(10 * FAILED_CALL_PAUSE_MS, SESSION_TTL_MS_MIN)

/**
 * Each key is renewed by a write of its own. At the shortest TTL, this makes 4,000 writes a second.
 */
export const SESSION_KEYS_MAX = 10_000
/** A new waiter reads the queue, so the limit keeps that to about one page. */
export const WAITERS_MAX = 1_000
/** The name is part of the key of every waiter, so it stays well below the limit for keys. */
export const LOCK_NAME_BYTES_MAX = 1_024
/** With its header, the value of a lock must be small enough for a `touch`. */
export const LOCK_VALUE_BYTES_MAX = 4_000

/**
 * How long after sending a successful renewal a holder can be sure of its lock. The oracle's time
 * can gain 3 s when a node of 0.1.0 takes it over, 0.5 s through clients, and 10 % through the
 * drift of clocks.
 */
export function safeMs(ttlMs: number): number {
  return 0.9 * ttlMs - 4_000
}

export function renewalMs(ttlMs: number): number {
  return ttlMs / 4
}
