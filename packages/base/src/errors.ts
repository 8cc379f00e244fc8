/**
 * How a caller may safely retry. An unknown outcome is `never`, because only the caller knows
 * whether the write may run twice.
 */
export type Retry = 'never' | 'same-node' | 'other-node'

interface ErrorKind {
  /** HTTP status. */
  readonly status: number
  readonly retry: Retry
  readonly title: string
}

/** The registry of error codes. It feeds the documentation, HTTP statuses and metric labels. */
const kinds = {
  KEY_EMPTY: { status: 400, retry: 'never', title: 'The key is empty' },
  BAD_ENCODING: { status: 400, retry: 'never', title: 'The key or value has an invalid encoding' },
  BAD_REQUEST: { status: 400, retry: 'never', title: 'The request is malformed' },
  UNAUTHENTICATED: { status: 401, retry: 'never', title: 'The token is missing, expired or revoked' },
  PERMISSION_DENIED: { status: 403, retry: 'never', title: 'The user may not do this' },
  KEY_NOT_FOUND: { status: 404, retry: 'never', title: 'There is no such key' },
  NOT_FOUND: { status: 404, retry: 'never', title: 'There is no such resource' },
  METHOD_NOT_ALLOWED: { status: 405, retry: 'never', title: 'The resource does not support this method' },
  CONFLICT: { status: 409, retry: 'never', title: 'The request conflicts with the current state' },
  TRANSACTION_CONFLICT: {
    status: 409,
    retry: 'same-node',
    title: 'Another transaction came first; nothing was written',
  },
  LOCK_HELD: { status: 409, retry: 'same-node', title: 'Another client holds the lock' },
  NOT_AN_INTEGER: { status: 409, retry: 'never', title: 'The value or the sum is not a counter; nothing was written' },
  OUT_OF_BOUNDS: { status: 409, retry: 'never', title: 'The sum is below min or above max; nothing was written' },
  UPGRADE_PENDING: { status: 409, retry: 'never', title: 'The feature needs a finalized upgrade' },
  SNAPSHOT_EXPIRED: { status: 410, retry: 'never', title: 'The snapshot has expired' },
  COMPACTED: { status: 410, retry: 'never', title: 'The history does not reach back to this version' },
  VERSION_MISMATCH: { status: 412, retry: 'never', title: 'The value has another version' },
  LOCK_LOST: { status: 412, retry: 'never', title: 'The lock has ended' },
  KEY_TOO_LARGE: { status: 413, retry: 'never', title: 'The key is too large' },
  VALUE_TOO_LARGE: { status: 413, retry: 'never', title: 'The value is too large' },
  BATCH_TOO_LARGE: { status: 413, retry: 'never', title: 'The batch is too large' },
  IDEMPOTENCY_KEY_REUSED: { status: 422, retry: 'never', title: 'The idempotency key was used for another request' },
  OVERLOADED: { status: 429, retry: 'same-node', title: 'The node is overloaded; nothing was done' },
  UNAVAILABLE: { status: 503, retry: 'other-node', title: 'The request could not be served; nothing was written' },
  OUTCOME_UNKNOWN: { status: 504, retry: 'never', title: 'The write may or may not have taken effect' },
  DISK_FULL: { status: 507, retry: 'never', title: 'Disk space is short; nothing was written' },
  INTERNAL: { status: 500, retry: 'never', title: 'Internal error; see the log of the node' },

  CORRUPT: { status: 500, retry: 'never', title: 'Received data is damaged' },
  DISK_FAILED: { status: 500, retry: 'never', title: 'The disk failed; the store has stopped' },
  LOG_DAMAGED: { status: 500, retry: 'never', title: 'The log is damaged and cannot be trusted' },
  /** Damage to this node's own data. Bad bytes from a peer or client are `CORRUPT`. */
  STATE_DAMAGED: { status: 500, retry: 'other-node', title: 'Stored data is damaged on this node' },
  DIRECTORY_IN_USE: { status: 409, retry: 'never', title: 'Another process uses this data directory' },
  DIRECTORY_INVALID: { status: 409, retry: 'never', title: 'The directory is not a usable data directory' },
  JOIN_REFUSED: { status: 409, retry: 'never', title: 'The cluster refused this node' },
  HANDSHAKE_REFUSED: { status: 403, retry: 'never', title: 'The peer refused the connection' },
  CONFIG_INVALID: { status: 400, retry: 'never', title: 'The configuration is not valid' },
  TOO_MANY_OPEN_FILES: { status: 500, retry: 'never', title: 'The process has reached its limit of open files' },
  RESTART_NEEDED: { status: 500, retry: 'never', title: 'The files of the package have changed; restart the process' },
  CLOSED: { status: 503, retry: 'other-node', title: 'The node is closing' },
} as const satisfies Record<string, ErrorKind>

/** `docs/reference/errors.md` explains each code. */
export type ErrorCode = keyof typeof kinds

export const errorKinds: Readonly<Record<ErrorCode, ErrorKind>> = kinds

interface ErrorOptions {
  /** The message: what went wrong and what to do next. Defaults to the code's title. */
  readonly detail?: string
  /** Machine-readable context. */
  readonly details?: Readonly<Record<string, unknown>>
  readonly cause?: unknown
}

/**
 * An error of the engine. Compare its `code`, never its message. As in Level, errors with a code
 * `LEVEL_*` are not of this class.
 */
export class CordilleraError extends Error {
  override readonly name = 'CordilleraError'
  readonly code: ErrorCode
  /** Whether, and where, the same request may be sent again. */
  readonly retry: Retry
  /** Depends on the code. For example, `VERSION_MISMATCH` has the current `version`. */
  readonly details: Readonly<Record<string, unknown>> | undefined

  constructor(code: ErrorCode, options: ErrorOptions = {}) {
    super(options.detail ?? kinds[code].title, options.cause === undefined ? undefined : { cause: options.cause })
    this.code = code
    this.retry = kinds[code].retry
    this.details = options.details
  }
}

/** One error can fail many calls, so a call that needs another message or stack takes a copy. */
export function copyError({ code, message, details, cause }: CordilleraError, detail = message): CordilleraError {
  return new CordilleraError(code, { detail, cause, ...(details && { details }) })
}

function withCode(code: ErrorCode) {
  return (detail: string, cause?: unknown): CordilleraError => new CordilleraError(code, { detail, cause })
}

export const badRequest = withCode('BAD_REQUEST')
export const conflict = withCode('CONFLICT')
export const notFound = withCode('NOT_FOUND')
export const unavailable = withCode('UNAVAILABLE')

/** `what` says what has failed. */
export function tooManyOpenFiles(what: string, cause?: unknown): CordilleraError {
  const detail = `${what}, because this process has too many open files. Close some databases or files, or raise the limit (ulimit -n)`
  return new CordilleraError('TOO_MANY_OPEN_FILES', { detail, cause })
}

/** LevelDB reports only the system's message. The second wording is that of musl. */
const NO_DESCRIPTORS_TEXT = /: (?:Too many open files|No file descriptors available)/

/** True if the system or LevelDB reports that file descriptors have run out. */
export function isOutOfDescriptors(error: unknown): boolean {
  const { code, message } = (error ?? {}) as { code?: unknown; message?: unknown }
  return code === 'EMFILE' || code === 'ENFILE' || NO_DESCRIPTORS_TEXT.test(String(message))
}

/** EDQUOT on Linux, and on macOS and the BSDs. Node.js has no name for it. */
const QUOTA_ERRNOS: readonly unknown[] = [-122, -69]
/** LevelDB reports only the system's message, whose wording depends on the C library. */
const NO_SPACE_TEXT = /: (?:No space left on device|(?:Dis[kc] )?quota exceeded|There is not enough space on the disk)/i

/** The advice for a write that the system has refused. `df` shows neither quotas nor inodes. */
export const MAKE_ROOM = 'Free some space, or check the disk quota and the free inodes'

/** True if the system or LevelDB reports that space, inodes or a quota have run out. */
export function isOutOfSpace(error: unknown): boolean {
  const { code, errno, message } = (error ?? {}) as { code?: unknown; errno?: unknown; message?: unknown }
  return code === 'ENOSPC' || code === 'EDQUOT' || QUOTA_ERRNOS.includes(errno) || NO_SPACE_TEXT.test(String(message))
}

export function hasCode(error: unknown, code: ErrorCode): boolean {
  return error instanceof CordilleraError && error.code === code
}

/** An outage or an overload. The call had no effect, and the same one may succeed later. */
export function isTransient(error: unknown): boolean {
  return hasCode(error, 'UNAVAILABLE') || hasCode(error, 'OVERLOADED')
}

/** Another transaction came first, or the snapshot grew too old. A new snapshot may succeed. */
export function needsNewSnapshot(error: unknown): boolean {
  return hasCode(error, 'TRANSACTION_CONFLICT') || hasCode(error, 'SNAPSHOT_EXPIRED')
}

/** Only for calls that may run twice, such as reads and conditional writes. */
export function isTransientOrUnknown(error: unknown): boolean {
  return isTransient(error) || hasCode(error, 'OUTCOME_UNKNOWN')
}

/** Like {@link isTransientOrUnknown}, for a caller that outlives the node that it asks. */
export function isInterruption(error: unknown): boolean {
  return isTransientOrUnknown(error) || hasCode(error, 'CLOSED')
}

export function isDenial(error: unknown): boolean {
  return hasCode(error, 'PERMISSION_DENIED') || hasCode(error, 'UNAUTHENTICATED')
}

/** A `catch` handler that turns a failed condition into undefined. */
export function ignoreMismatch(error: unknown): undefined {
  if (!hasCode(error, 'VERSION_MISMATCH')) throw error
}

/** A `catch` handler that swallows expected failures and rethrows bugs. */
export function ignoreCoded(error: unknown): undefined {
  if (!(error instanceof CordilleraError)) throw error
}
