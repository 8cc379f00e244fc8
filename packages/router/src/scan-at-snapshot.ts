import type { CordilleraError, Version } from '@cordillera/base'
import type { ScanPlan, ScanResult } from '@cordillera/ranges'
import type { SnapshotSource } from '@cordillera/timestamps'
import { MergedScan, type MergedScanPlan, spanOfBuckets } from './merged-scan.js'
import { type ScanDeps, ScanWalk } from './scan-walk.js'

/** Holds the span at a snapshot during the scan, and keeps it for a cursor if there is more. */
export function scanAtSnapshot(
  snapshots: SnapshotSource,
  plan: ScanPlan | MergedScanPlan,
  deps: Pick<ScanDeps, 'deadlineMs' | 'pages'>,
): Promise<ScanResult> {
  const spans = ['prefixes' in plan ? spanOfBuckets(plan) : { start: plan.start, end: plan.end }]
  return new Promise((resolve, reject) => {
    if (!('prefixes' in plan) && plan.skipsSnapshot) {
      const onEnd = (end: ScanResult | CordilleraError): void => (end instanceof Error ? reject(end) : resolve(end))
      return new ScanWalk({ plan, at: 0, onEnd, ...deps }).begin()
    }
    const onOpen = (error: CordilleraError | undefined, at: Version): void => {
      if (error !== undefined) {
        reject(error)
        return
      }
      const onEnd = (outcome: ScanResult | CordilleraError): void => {
        snapshots.close(at, !(outcome instanceof Error) && outcome.more && plan.isLastPage !== true, spans)
        if (outcome instanceof Error) reject(outcome)
        else resolve(outcome)
      }
      if ('prefixes' in plan) new MergedScan({ plan, at, onEnd, ...deps }).begin()
      else new ScanWalk({ plan, at, onEnd, ...deps }).begin()
    }
    snapshots.open(plan.at, deps.deadlineMs, onOpen, spans)
  })
}
