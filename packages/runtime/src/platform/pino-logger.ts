import { openSync } from 'node:fs'
import { type Logger, loadLazily } from '@cordillera/base'
import type { LogLevel } from './log-level.js'
import { logWriterTo } from './non-blocking-log-writer.js'

/**
 * Logs one line of JSON per event to a file or descriptor. It never waits for the reader of a
 * pipe: up to 1 MiB of lines wait in memory, and the event `log-lines-dropped` counts the others.
 */
export async function createPinoLogger(level: LogLevel, target: number | string = 1): Promise<Logger> {
  // Most users of the library log nothing, and should not wait for pino to load.
  const { pino, stdSerializers, stdTimeFunctions } = (await loadLazily(() => import('pino'))).default
  const sink = logWriterTo(typeof target === 'number' ? target : openSync(target, 'a', 0o600))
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
