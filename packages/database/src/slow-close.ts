import type { Timer } from '@cordillera/base'
import type { DatabaseDeps } from './database-deps.js'

/** Long enough for a flush or an election, so that a usual close causes no warning. */
const SLOW_CLOSE_MS = 10_000

/** The state of a database at the time of the warning. */
interface Activity {
  readonly status: string
  readonly runningTransactions: number
}

/** Says what `close()` waits for, unless the timer is cancelled in time. */
export function warnIfCloseIsSlow(deps: DatabaseDeps, activity: () => Activity): Timer | undefined {
  const { clock, location, warnOfWait } = deps
  if (warnOfWait === undefined) return undefined
  return clock.after(SLOW_CLOSE_MS, () => {
    const name = location || 'a Cordillera connection'
    warnOfWait(`close() of ${name} has waited ${SLOW_CLOSE_MS / 1_000} s for ${whyClosingWaits(deps, activity())}`)
  })
}

function whyClosingWaits({ isRemote, isStandalone }: DatabaseDeps, { status, runningTransactions }: Activity): string {
  if (status === 'opening') return 'open() to finish'
  if (runningTransactions > 0) return 'a transaction. Its function must return, and must not wait for close()'
  if (isRemote) return 'calls that the cluster has not answered. Give them a signal to end them sooner'
  return isStandalone
    ? 'pending operations, such as compactRange(), or for the disk'
    : 'calls that the cluster has not answered, for the other nodes to take over, or for the disk'
}
