/** True in `npm run nightly -- full-size`. */
export const IS_FULL_SIZE = process.env.TEST_FULL_SIZE !== undefined

/** Chooses how often a test repeats its steps. The small size must still reach every step. */
export function sized<T>(small: T, full: T): T {
  return IS_FULL_SIZE ? full : small
}
