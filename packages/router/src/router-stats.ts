import type { AnyBatch } from './dispatch/batch.js'

export type RouterStats = ReturnType<typeof newRouterStats>

/** The first three fields are gauges, and the rest are counters. */
export function newRouterStats() {
  return {
    operationsWaiting: 0,
    operationBytesWaiting: 0,
    operationsLeaderless: 0,
    // Admitted operations.
    writes: 0,
    reads: 0,
    scans: 0,
    // Requests sent. `localRequests` counts those that stayed in this process.
    writeRequests: 0,
    readRequests: 0,
    scanRequests: 0,
    outcomeRequests: 0,
    localRequests: 0,
    // Retried requests. `redirects` counts those that followed a leader hint.
    retries: 0,
    redirects: 0,
    // Failed operations, by error code.
    overloaded: 0,
    diskFull: 0,
    unavailable: 0,
    outcomeUnknown: 0,
  }
}

export function countSent(stats: RouterStats, kind: AnyBatch['kind'], isLocal: boolean): void {
  if (kind === 'write') stats.writeRequests++
  else if (kind === 'read') stats.readRequests++
  else if (kind === 'scan') stats.scanRequests++
  else stats.outcomeRequests++
  if (isLocal) stats.localRequests++
}
