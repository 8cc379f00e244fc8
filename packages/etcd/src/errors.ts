import { CordilleraError, type ErrorCode } from '@cordillera/base'

/** The status codes of gRPC that this API uses. */
export const Status = {
  INVALID_ARGUMENT: 3,
  DEADLINE_EXCEEDED: 4,
  NOT_FOUND: 5,
  PERMISSION_DENIED: 7,
  RESOURCE_EXHAUSTED: 8,
  FAILED_PRECONDITION: 9,
  OUT_OF_RANGE: 11,
  UNIMPLEMENTED: 12,
  INTERNAL: 13,
  UNAVAILABLE: 14,
  UNAUTHENTICATED: 16,
} as const

export type Status = (typeof Status)[keyof typeof Status]

/** Clients recognize etcd's errors by their texts, so these must not change. */
const kinds = {
  emptyKey: [Status.INVALID_ARGUMENT, 'key is not provided'],
  keyNotFound: [Status.INVALID_ARGUMENT, 'key not found'],
  valueProvided: [Status.INVALID_ARGUMENT, 'value is provided'],
  leaseProvided: [Status.INVALID_ARGUMENT, 'lease is provided'],
  tooManyOps: [Status.INVALID_ARGUMENT, 'too many operations in txn request'],
  duplicateKey: [Status.INVALID_ARGUMENT, 'duplicate key given in txn request'],
  invalidSortOption: [Status.INVALID_ARGUMENT, 'invalid sort option'],
  requestTooLarge: [Status.INVALID_ARGUMENT, 'request is too large'],
  compacted: [Status.OUT_OF_RANGE, 'mvcc: required revision has been compacted'],
  futureRevision: [Status.OUT_OF_RANGE, 'mvcc: required revision is a future revision'],
  noSpace: [Status.RESOURCE_EXHAUSTED, 'mvcc: database space exceeded'],
  tooManyRequests: [Status.RESOURCE_EXHAUSTED, 'too many requests'],
  leaseNotFound: [Status.NOT_FOUND, 'requested lease not found'],
  leaseExists: [Status.FAILED_PRECONDITION, 'lease already exists'],
  leaseTtlTooLarge: [Status.OUT_OF_RANGE, 'too large lease TTL'],
  userEmpty: [Status.INVALID_ARGUMENT, 'user name is empty'],
  authFailed: [Status.INVALID_ARGUMENT, 'authentication failed, invalid user ID or password'],
  authNotEnabled: [Status.FAILED_PRECONDITION, 'authentication is not enabled'],
  invalidAuthToken: [Status.UNAUTHENTICATED, 'invalid auth token'],
  permissionDenied: [Status.PERMISSION_DENIED, 'permission denied'],
  noLeader: [Status.UNAVAILABLE, 'no leader'],
  stopped: [Status.UNAVAILABLE, 'server stopped'],
  timeout: [Status.UNAVAILABLE, 'request timed out'],
} as const

export type EtcdErrorKind = keyof typeof kinds

/** An error as a client sees it. */
export class EtcdError extends Error {
  override readonly name = 'EtcdError'
  readonly code: Status

  constructor(code: Status, message: string, cause?: unknown) {
    super(message, cause === undefined ? undefined : { cause })
    this.code = code
  }
}

/** One of etcd's own errors. */
export function etcdError(kind: EtcdErrorKind, cause?: unknown): EtcdError {
  const [code, text] = kinds[kind]
  return new EtcdError(code, `etcdserver: ${text}`, cause)
}

/** A bare status keeps the engine's message, because etcd has no such error. */
const translations: Partial<Record<ErrorCode, EtcdErrorKind | Status>> = {
  BAD_REQUEST: Status.INVALID_ARGUMENT,
  KEY_TOO_LARGE: Status.INVALID_ARGUMENT,
  VALUE_TOO_LARGE: 'requestTooLarge',
  BATCH_TOO_LARGE: Status.RESOURCE_EXHAUSTED,
  UNAUTHENTICATED: 'invalidAuthToken',
  PERMISSION_DENIED: 'permissionDenied',
  SNAPSHOT_EXPIRED: 'compacted',
  COMPACTED: 'compacted',
  OVERLOADED: 'tooManyRequests',
  DISK_FULL: 'noSpace',
  UNAVAILABLE: 'timeout',
  OUTCOME_UNKNOWN: 'timeout',
  TRANSACTION_CONFLICT: 'timeout',
  STATE_DAMAGED: Status.UNAVAILABLE,
  CLOSED: 'stopped',
}

/** Translates any failure of a call. The server should log the `cause` of an INTERNAL error. */
export function toEtcdError(error: unknown): EtcdError {
  if (error instanceof EtcdError) return error
  if (error instanceof CordilleraError) {
    const translation = translations[error.code]
    if (typeof translation === 'string') return etcdError(translation, error)
    if (translation !== undefined) return new EtcdError(translation, `cordillera: ${error.message}`, error)
  }
  return new EtcdError(Status.INTERNAL, 'cordillera: internal error; see the log of the node', error)
}
