import type { CordilleraError } from '@cordillera/base'
import type { ScanPlan, ScanResult } from '@cordillera/ranges'
import type { SnapshotSource } from '@cordillera/timestamps'
import { MergedScan, type MergedScanPlan } from './merged-scan.js'
import { type ScanDeps, ScanWalk } from './scan-walk.js'

/** Holds a snapshot during the scan, and keeps it for a cursor if there are more entries. */
export function scanAtSnapshot(
  snapshots: SnapshotSource,
  plan: ScanPlan | MergedScanPlan,
  deps: Pick<ScanDeps, 'deadlineMs' | 'pages'>,
): Promise<ScanResult> {
  return new Promise((resolve, reject) => {
    snapshots.open(plan.at, deps.deadlineMs, (error, at) => {
      if (error !== undefined) {
        reject(error)
        return
      }
      const onEnd = (outcome: ScanResult | CordilleraError): void => {
        snapshots.close(at, !(outcome instanceof Error) && outcome.more && plan.isLastPage !== true)
        if (outcome instanceof Error) reject(outcome)
        else resolve(outcome)
      }
      if ('prefixes' in plan) new MergedScan({ plan, at, onEnd, ...deps }).begin()
      else new ScanWalk({ plan, at, onEnd, ...deps }).begin()
    })
  })
}
