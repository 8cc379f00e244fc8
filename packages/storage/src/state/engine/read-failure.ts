import { CordilleraError, InvariantViolation, isOutOfDescriptors } from '@cordillera/base'

/** Messages for a shortage of memory or threads, from glibc and musl. A later read may succeed. */
const SHORTAGE = /cannot allocate memory|: out of memory|resource temporarily unavailable/i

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
  const isShortage = isOutOfDescriptors(cause) || SHORTAGE.test(why)
  return new CordilleraError(isShortage ? 'UNAVAILABLE' : 'STATE_DAMAGED', { detail, cause })
}

/** Whether one read failed, temporarily or permanently, while the store still works. */
export function isReadFailure(error: unknown): error is CordilleraError {
  return error instanceof CordilleraError && (error.code === 'STATE_DAMAGED' || error.code === 'UNAVAILABLE')
}
