/**
 * A structured logger. `event` is a stable kebab-case name. Do not log once per request.
 *
 * Events end up in debug bundles, so never log a stored value. Put a key in a field named `key`,
 * `start` or `end`, or quote it with `JSON.stringify` in a message. The bundle then hashes it.
 */
export interface Logger {
  debug(event: string, fields?: LogFields): void
  info(event: string, fields?: LogFields): void
  warn(event: string, fields?: LogFields): void
  error(event: string, fields?: LogFields): void
}

export type LogFields = Readonly<Record<string, unknown>>

export const silentLogger: Logger = { debug() {}, info() {}, warn() {}, error() {} }

const internalErrors = new WeakMap<Logger, number>()

/**
 * Logs and counts an unexpected exception that has cost only a request or a background task. Like
 * any logged error, it fails a seed of the simulator.
 */
export function logInternalError(logger: Logger, error: unknown, fields: LogFields): void {
  internalErrors.set(logger, countInternalErrors(logger) + 1)
  logger.error('internal-error', { ...fields, error: String(error), stack: (error as Error | undefined)?.stack })
}

/** The calls of {@link logInternalError} with this logger. Each node has a logger of its own. */
export function countInternalErrors(logger: Logger): number {
  return internalErrors.get(logger) ?? 0
}
