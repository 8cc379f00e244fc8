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
