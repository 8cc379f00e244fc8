import { type Logger, MAKE_ROOM, silentLogger } from '@cordillera/base'
import { withOptionNames } from './option-names.js'

/** Says why the library waits, where giving up would be wrong. See `docs/limits.md`. */
export function warnOfWait(message: string): void {
  process.emitWarning(withOptionNames(message), { code: 'CORDILLERA_WAITING' })
}

/** Without this, an application would never learn that its drive fails. */
function warnOfBadSector(detail: string): void {
  const next = 'Check the drive, and see "Unreadable sectors" in docs/damaged-data.md'
  process.emitWarning(`A Cordillera database is damaged: ${detail}. ${next}`, { code: 'CORDILLERA_SECTOR_UNREADABLE' })
}

let lastStack = ''

/** Every request may meet the same bug, so a repeat is not reported. */
function warnOfInternalError(stack: string): void {
  if (stack === lastStack) return
  lastStack = stack
  const options = { code: 'CORDILLERA_INTERNAL_ERROR', detail: stack }
  process.emitWarning('A bug in Cordillera has failed a request or a background task. Please report it', options)
}

/** For a node without a log. It reports only bad sectors, bugs, and waits that need help to end. */
export const waitLogger: Logger = {
  ...silentLogger,
  error(event, fields) {
    if (event === 'internal-error') warnOfInternalError(`${fields?.stack}`)
    if (event !== 'replica-failed') return
    const next = 'Keep the data directory, and see REPLICA_FAILED in deploy/runbook.md'
    process.emitWarning(`An exception has stopped range ${fields?.rangeId} in this Cordillera node. ${next}`, {
      code: 'CORDILLERA_REPLICA_FAILED',
      detail: `${fields?.stack}`,
    })
  },
  warn(event, fields) {
    if (event === 'sector-unreadable') warnOfBadSector(`${fields?.detail}`)
    if (event === 'waiting-for-cluster') warnOfWait(`open() waits for the cluster: ${fields?.reason}`)
    if (event !== 'log-waiting' && event !== 'state-waiting') return
    const reason =
      fields?.lacking === 'space'
        ? `its disk is full. ${MAKE_ROOM}`
        : 'this process has too many open files. Close some, or raise the limit (ulimit -n)'
    warnOfWait(`Writes to a Cordillera database may have to wait, because ${reason}`)
  },
}
