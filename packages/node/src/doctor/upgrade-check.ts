import { type Finding, finding } from '@cordillera/base'
import type { DoctorInput } from './doctor-input.js'

/** An upgrade is routine and leaves the cluster healthy, unless replicas differed. */
export function* checkUpgrade({ view, self }: DoctorInput): Iterable<Finding> {
  const upgrade = view.reports.get(self)?.upgrade
  if (upgrade === undefined || (upgrade.next === null && !upgrade.held)) return
  const { next, release, divergedRange, waitingFor } = upgrade
  yield finding({
    code: 'UPGRADE_WAITING',
    severity: divergedRange === null ? 'info' : 'warning',
    title: next === null ? 'Upgrades are held' : `The upgrade to ${release} is not finalized`,
    cause: waitingFor.join(' ') || 'All nodes have the new release.',
    next: 'cordillera upgrade status',
    ranges: divergedRange === null ? [] : [divergedRange],
  })
}
