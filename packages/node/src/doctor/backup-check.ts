import { type Finding, finding, isoTime, roughDuration } from '@cordillera/base'
import type { Facts } from './facts.js'

/** A daily backup, and two hours to spare. The alert `CordilleraBackupOld` has the same limit. */
const AGE_MS_MAX = 26 * 3_600_000

/** Requests are not at risk, so the cluster stays healthy and rolling restarts go on. */
export function* checkBackup({ view, wallMs }: Facts): Iterable<Finding> {
  const atMs = view.lastBackupMs
  if (!atMs || wallMs - atMs <= AGE_MS_MAX) return
  yield finding({
    code: 'BACKUP_OLD',
    severity: 'info',
    title: `The last backup is ${roughDuration(wallMs - atMs)} old`,
    cause: `No backup of everything has finished since the one of ${isoTime(atMs)}.`,
    next: 'cordillera backup create LOCATION --connect HOST:PORT, and check the job that should run it',
    since: isoTime(atMs + AGE_MS_MAX),
  })
}
