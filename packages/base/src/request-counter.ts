/** The ways in which a client's request reaches a node. */
export type RequestProtocol = 'http' | 'connect' | 'etcd' | 'embedded'
export type RequestOperation = 'read' | 'write' | 'scan'

/** The only source of a node's figures of requests, errors and latency. */
export interface RequestCounter {
  /** Counts requests that ended alike. Every protocol gives the HTTP status of its outcome. */
  record(
    protocol: RequestProtocol,
    operation: RequestOperation,
    status: number,
    durationMs: number,
    count?: number,
  ): void
  /** Counts a call of the node's own application, which has just ended, perhaps with an error. */
  recordEmbedded(operation: RequestOperation, startMs: number, error: unknown): void
  /** Counts requests that a `connect()` client must send again. They have not ended yet. */
  recordRetries(count: number): void
  totals(): RequestTotals
}

/** The requests of all protocols since the process started. */
export interface RequestTotals {
  /** Includes scans. */
  readonly reads: number
  readonly writes: number
  readonly errors: number
  readonly boundsMs: readonly number[]
  /** The requests up to each bound and above the one before it, and then the slower ones. */
  readonly counts: readonly number[]
}
