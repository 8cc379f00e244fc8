import { CordilleraError } from '@cordillera/base'

export function invalidConfig(detail: string, cause?: unknown): CordilleraError {
  return new CordilleraError('CONFIG_INVALID', { detail, cause })
}

export function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error)
}

/** The error and its causes, outermost first. */
export function causeChain(error: unknown): NodeJS.ErrnoException[] {
  return error instanceof Error ? [error, ...causeChain(error.cause)] : []
}
