import { CordilleraError, InvariantViolation } from '@cordillera/base'

/** Messages for temporary shortages. The same read may succeed later. */
const SHORTAGE = /too many open files|cannot allocate memory|resource temporarily unavailable/i

/** JavaScript throws these for a bug or a lack of memory. They say nothing about the stored data. */
const PROGRAM_ERRORS = ['TypeError', 'RangeError', 'ReferenceError']

/**
 * Maps an engine error to `UNAVAILABLE` if a retry may succeed, and otherwise to `STATE_DAMAGED`.
 * Bugs and errors with a code other than `CORRUPT` pass through.
 */
export function readFailure(cause: unknown): unknown {
  if (cause instanceof InvariantViolation || PROGRAM_ERRORS.includes((cause as Error)?.name)) return cause
  if (cause instanceof CordilleraError && cause.code !== 'CORRUPT') return cause
  const why = cause instanceof Error ? cause.message : String(cause)
  const detail = `stored data cannot be read: ${why}`
  // LevelDB uses one code for all I/O errors, so only the message distinguishes them.
  return new CordilleraError(SHORTAGE.test(why) ? 'UNAVAILABLE' : 'STATE_DAMAGED', { detail, cause })
}

/** Whether one read failed, temporarily or permanently, while the store still works. */
export function isReadFailure(error: unknown): error is CordilleraError {
  return error instanceof CordilleraError && (error.code === 'STATE_DAMAGED' || error.code === 'UNAVAILABLE')
}
