import type { Logger } from '@cordillera/base'
import { destination, pino, stdSerializers, stdTimeFunctions } from 'pino'
import type { LogLevel } from '../config/log-level.js'

/**
 * Logs one line of JSON per event to a file or descriptor, and ignores write errors. Events are
 * rare, so writes are synchronous and the last line before a crash is not lost.
 */
export function createPinoLogger(level: LogLevel, target: number | string = 1): Logger {
  const sink = destination({ dest: target, sync: true })
  sink.on('error', () => {})
  const log = pino(
    {
      level,
      base: { pid: process.pid },
      timestamp: stdTimeFunctions.isoTime,
      formatters: { level: (label) => ({ level: label }) },
      serializers: { error: stdSerializers.err },
    },
    sink,
  )
  return {
    debug: (event, fields) => log.debug({ event, ...fields }),
    info: (event, fields) => log.info({ event, ...fields }),
    warn: (event, fields) => log.warn({ event, ...fields }),
    error: (event, fields) => log.error({ event, ...fields }),
  }
}
