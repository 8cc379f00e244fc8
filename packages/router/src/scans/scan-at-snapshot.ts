import type { CordilleraError, Version } from '@cordillera/base'
import type { ScanPlan, ScanResult } from '@cordillera/ranges'
import type { SnapshotSource } from '@cordillera/timestamps'
import { MergedBucketScan, type MergedBucketScanPlan, spanOfBuckets } from './merged-bucket-scan.js'
import { MultiRangeScan, type ScanDeps } from './multi-range-scan.js'

/** Holds the span at a snapshot during the scan, and keeps it for a cursor if there is more. */
export function scanAtSnapshot(
  snapshots: SnapshotSource,
  { plan, deadlineMs, pages, onEnd }: Omit<ScanDeps<ScanPlan | MergedBucketScanPlan>, 'at'>,
): void {
  if (!('prefixes' in plan) && plan.skipsSnapshot) {
    new MultiRangeScan({ plan, at: 0, deadlineMs, pages, onEnd }).begin()
    return
  }
  const spans = ['prefixes' in plan ? spanOfBuckets(plan) : { start: plan.start, end: plan.end }]
  const scanAt = (at: Version): void => {
    const closeAndEnd = (outcome: ScanResult | CordilleraError): void => {
      snapshots.close(at, !(outcome instanceof Error) && outcome.more && plan.isLastPage !== true, spans)
      onEnd(outcome)
    }
    if ('prefixes' in plan) new MergedBucketScan({ plan, at, deadlineMs, pages, onEnd: closeAndEnd }).begin()
    else new MultiRangeScan({ plan, at, deadlineMs, pages, onEnd: closeAndEnd }).begin()
  }
  snapshots.open(plan.at, deadlineMs, (error, at) => (error === undefined ? scanAt(at) : onEnd(error)), spans)
}
