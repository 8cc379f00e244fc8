export const SESSION_TTL_MS = { min: 10_000, default: 15_000, max: 3_600_000 } as const
export const SESSION_KEYS_MAX = 10_000
export const WAITERS_MAX = 1_000
export const LOCK_NAME_BYTES_MAX = 1_024
/** With its header, the value of a lock must be small enough for a `touch`. */
export const LOCK_VALUE_BYTES_MAX = 4_000

/**
 * How long after sending a successful renewal a holder can be sure of its lock. The oracle's time
 * can gain 3 s when it crashes, 0.5 s through clients, and 10 % through the drift of clocks.
 */
export function safeMs(ttlMs: number): number {
  return 0.9 * ttlMs - 4_000
}

export function renewalMs(ttlMs: number): number {
  return ttlMs / 4
}
