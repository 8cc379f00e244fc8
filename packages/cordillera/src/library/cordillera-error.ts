import { CordilleraError as EngineError, type ErrorCode, type Retry } from '@cordillera/base'

/** The `details` of the codes that promise some. Those of other codes only help with debugging. */
export interface ErrorDetails {
  /**
   * `key` is the encoded key with its sublevel prefix, and a Buffer if that is not UTF-8. `version`
   * is its current version, or 0 if it is absent. After a batch, `version` is undefined if an
   * outage kept the database from looking it up.
   */
  readonly VERSION_MISMATCH: { readonly key: string | Buffer; readonly version: number | undefined }
  readonly NOT_AN_INTEGER: { readonly key: string | Buffer }
  readonly OUT_OF_BOUNDS: { readonly key: string | Buffer }
  readonly KEY_NOT_FOUND: { readonly key: string | Buffer }
  /** `holder` is missing while a lock that was broken runs out. */
  readonly LOCK_HELD: { readonly holder?: { readonly id: string; readonly token: number } }
  /** If a backup is damaged, `files` names its damaged or missing files. */
  readonly CORRUPT: { readonly files?: readonly string[] } | undefined
}

/** A {@link CordilleraError} with one of these codes. */
interface CodedError<Code, Details> extends Error {
  readonly name: 'CordilleraError'
  readonly code: Code
  /** Whether, and where, the same request may be sent again. */
  readonly retry: Retry
  readonly details: Details
}

/**
 * An error of the engine. Test for it with `instanceof`, and compare its `code`, never its message.
 * The compiler then knows the type of its `details`. As in Level, errors with a code `LEVEL_*` are
 * not of this class.
 */
export type CordilleraError =
  | { [Code in keyof ErrorDetails]: CodedError<Code, ErrorDetails[Code]> }[keyof ErrorDetails]
  | CodedError<Exclude<ErrorCode, keyof ErrorDetails>, Readonly<Record<string, unknown>> | undefined>

// This is the engine's own class. Only its type differs, because the layers below the library give
// the same codes other details.
export const CordilleraError = EngineError as new (
  code: ErrorCode,
  options?: { detail?: string; details?: Record<string, unknown>; cause?: unknown },
) => CordilleraError
