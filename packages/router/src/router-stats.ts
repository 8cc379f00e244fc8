import type { AnyBatch } from './dispatch/range-batch.js'

/** The current load of a router, and its counts since it started. */
export interface RouterStats {
  // Gauges of the unanswered operations.
  operationsWaiting: number
  operationBytesWaiting: number
  operationsLeaderless: number
  // Admitted operations.
  writes: number
  reads: number
  scans: number
  // Requests sent.
  writeRequests: number
  readRequests: number
  /** Retried requests. */
  retries: number
}

export function newRouterStats(): RouterStats {
  return {
    operationsWaiting: 0,
    operationBytesWaiting: 0,
    operationsLeaderless: 0,
    writes: 0,
    reads: 0,
    scans: 0,
    writeRequests: 0,
    readRequests: 0,
    retries: 0,
  }
}

export function countSent(stats: RouterStats, kind: AnyBatch['kind']): void {
  if (kind === 'write') stats.writeRequests++
  else if (kind === 'read') stats.readRequests++
}
