import { type Logger, silentLogger } from '@cordillera/base'

/** Says why the library waits, where giving up would be wrong. See `docs/limits.md`. */
export function warnOfWait(message: string): void {
  process.emitWarning(message, { code: 'CORDILLERA_WAITING' })
}

/** For a node without a log. It reports only the waits that cannot end without help. */
export const waitLogger: Logger = {
  ...silentLogger,
  warn(event, fields) {
    if (event === 'waiting-for-cluster') warnOfWait(`open() waits for the cluster: ${fields?.reason}`)
    if (event === 'log-descriptors-short' || event === 'state-descriptors-short') {
      warnOfWait(
        'Writes to a Cordillera database may have to wait, because this process has too many open files. Close some, or raise the limit (ulimit -n)',
      )
    }
  },
}
