export const LOG_LEVELS = ['trace', 'debug', 'info', 'warn', 'error', 'fatal', 'silent'] as const
/** The lowest level to log: `trace`, `debug`, `info`, `warn`, `error`, `fatal` or `silent`. */
export type LogLevel = (typeof LOG_LEVELS)[number]
