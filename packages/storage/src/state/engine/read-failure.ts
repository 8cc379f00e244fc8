import { CordilleraError, InvariantViolation, isOutOfDescriptors } from '@cordillera/base'

/** Messages for a shortage of memory or threads, from glibc and musl. A later read may succeed. */
const SHORTAGE = /cannot allocate memory|: out of memory|resource temporarily unavailable/i

/**
 * Network and FUSE file systems can interrupt a read, or let a handle go stale. They can also return
 * fewer bytes than were asked for, which LevelDB calls a truncated block. It repeats none of these.
 */
const INTERRUPTION = /: (?:interrupted system call|stale (?:nfs )?file handle|truncated block read)/i
/** ESTALE on Linux, and on macOS and the BSDs. Node.js has no name for it. */
const STALE_ERRNOS: readonly unknown[] = [-116, -70]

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
  return new CordilleraError(isTransient(cause) ? 'UNAVAILABLE' : 'STATE_DAMAGED', { detail, cause })
}

/** True if an error of the system or of LevelDB is no proof of damage, because a retry may succeed. */
export function isTransient(error: unknown): boolean {
  const { code, message } = (error ?? {}) as { code?: unknown; message?: unknown }
  // LevelDB uses one code for all I/O errors, so only the message distinguishes them.
  return isOutOfDescriptors(error) || code === 'ENOMEM' || SHORTAGE.test(String(message)) || isInterruptedRead(error)
}

/** A file that was cut or deleted gives the same errors, so only a check of the file rules that out. */
export function isInterruptedRead(error: unknown): boolean {
  const { errno, message } = (error ?? {}) as { errno?: unknown; message?: unknown }
  return STALE_ERRNOS.includes(errno) || INTERRUPTION.test(String(message))
}

/** Whether one read failed, temporarily or permanently, while the store still works. */
export function isReadFailure(error: unknown): error is CordilleraError {
  return error instanceof CordilleraError && (error.code === 'STATE_DAMAGED' || error.code === 'UNAVAILABLE')
}
