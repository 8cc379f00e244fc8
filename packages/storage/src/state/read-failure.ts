import { CordilleraError, InvariantViolation } from '@cordillera/base'

/** Messages for temporary shortages. The same read may succeed later. */
const SHORTAGE = /too many open files|cannot allocate memory|resource temporarily unavailable/i

/**
 * The error for a reader if the engine threw `cause` or returned damaged bytes. It is `UNAVAILABLE`
 * if a later read may succeed, and otherwise `STATE_DAMAGED`. Defects and errors with a code are
 * returned unchanged.
 */
export function readFailure(cause: unknown): unknown {
  if (cause instanceof InvariantViolation) return cause
  if (cause instanceof CordilleraError && cause.code !== 'CORRUPT') return cause
  const why = cause instanceof Error ? cause.message : String(cause)
  const detail = `stored data cannot be read: ${why}`
  // LevelDB has one code for all errors of the platform, so only the message can tell them apart.
  return new CordilleraError(SHORTAGE.test(why) ? 'UNAVAILABLE' : 'STATE_DAMAGED', { detail, cause })
}

/**
 * Whether stored data could not be read, temporarily or for good, while the store itself still
 * works.
 */
export function isReadFailure(error: unknown): error is CordilleraError {
  return error instanceof CordilleraError && (error.code === 'STATE_DAMAGED' || error.code === 'UNAVAILABLE')
}
