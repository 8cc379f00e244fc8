import { isNativeError } from 'node:util/types'
import {
  CordilleraError,
  hasCode,
  isOutOfDescriptors,
  isOutOfSpace,
  MAKE_ROOM,
  tooManyOpenFiles,
} from '@cordillera/base'

export function invalidConfig(detail: string, cause?: unknown): CordilleraError {
  return new CordilleraError('CONFIG_INVALID', { detail, cause })
}

export function messageOf(error: unknown): string {
  return isError(error) ? error.message : String(error)
}

/** The error and its causes, outermost first. */
export function causeChain(error: unknown): NodeJS.ErrnoException[] {
  return isError(error) ? [error, ...causeChain(error.cause)] : []
}

/** Gives one code to all the ways in which opening fails for lack of file descriptors or space. */
export function explainOpenFailure(error: unknown): unknown {
  if (hasCode(error, 'TOO_MANY_OPEN_FILES') || hasCode(error, 'DISK_FULL')) return error
  if (causeChain(error).some(isOutOfDescriptors)) return tooManyOpenFiles('the database cannot be opened', error)
  const full = lackOfSpaceIn(error)
  // `CONFIG_INVALID` already names the temporary directory.
  if (full === undefined || hasCode(error, 'CONFIG_INVALID')) return error
  const detail = `the disk is too full to open the database (${full.message}). ${MAKE_ROOM}`
  return new CordilleraError('DISK_FULL', { detail, cause: error })
}

/** The innermost of the error and its causes that reports a full disk, if any. */
export function lackOfSpaceIn(error: unknown): Error | undefined {
  return causeChain(error).findLast((cause) => isOutOfSpace(cause) || cause.code === 'DISK_FULL')
}

/** POSIX gives EAGAIN or EACCES for a lock that is held. The last text is LevelDB's own. */
const LOCK_IS_HELD = /: (?:Resource temporarily unavailable|Permission denied|already held by process)$/

/**
 * Why LevelDB could not take its lock, or undefined for any other error. `classic-level` reports
 * `LEVEL_LOCKED` whenever `fcntl` fails, even on a file system that has no locks.
 */
export function lockFailureIn(error: unknown): 'held' | 'unsupported' | undefined {
  const message = causeChain(error).findLast(({ code }) => code === 'LEVEL_LOCKED')?.message
  if (message === undefined) return undefined
  return message.startsWith('IO error: lock ') && !LOCK_IS_HELD.test(message) ? 'unsupported' : 'held'
}

/** Under Jest, the errors of Node.js and of native addons have another `Error` class. */
export function isError(error: unknown): error is Error {
  return error instanceof Error || isNativeError(error)
}
