/** Limits of the HTTP API that the commands and the console also check, to name them with units. */

/** 100 years. Added to any timestamp, this still gives a safe integer. */
export const TTL_MS_MAX = 100 * 365 * 86_400_000

/** A pause of rebalancing. The maximum is longer than any maintenance. */
export const PAUSE_BOUNDS_MS = { min: 1_000, max: 30 * 86_400_000 } as const
