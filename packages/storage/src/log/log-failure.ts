import { CordilleraError, InvariantViolation, isOutOfSpace } from '@cordillera/base'

/** True if a write found no room. Unlike a failed sync, that loses nothing, and may be repeated. */
export function isRefusedWrite(error: unknown): boolean {
  return isOutOfSpace(error) && (error as { syscall?: unknown }).syscall === 'write'
}

/** The error with which the log stops. A bug must not send an administrator to check the disk. */
export function logFailure(diskDetail: string, cause: unknown): CordilleraError {
  return cause instanceof InvariantViolation
    ? new CordilleraError('INTERNAL', {
        detail: `the Raft log broke its invariant "${cause.message}". Please report this bug`,
        cause,
      })
    : new CordilleraError('DISK_FAILED', { detail: diskDetail, cause })
}
