import { isNativeError } from 'node:util/types'
import { CordilleraError } from '@cordillera/base'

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

/** Under Jest, the errors of Node.js and of native addons have another `Error` class. */
export function isError(error: unknown): error is Error {
  return error instanceof Error || isNativeError(error)
}
