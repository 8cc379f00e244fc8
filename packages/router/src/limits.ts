/** How much work a router accepts, and how it cuts that work into requests. */
export interface RouterLimits {
  /**
   * Maximum number of unanswered calls: about a second of work for a busy node. A client that
   * is refused early can go elsewhere, while one that times out is left with an unknown outcome.
   */
  readonly operationsMax: number
  /** Total size of their keys and values. */
  readonly operationBytesMax: number
  /** Number of operations in one request. */
  readonly requestOperationsMax: number
  /** Size of the keys and values in one request. A single operation may exceed it. */
  readonly requestBytesMax: number
  /**
   * Per range for writes, and per node for gets. Lower values give larger batches but longer waits.
   * A distant range gets more (`RangeDirectory.extraRequests`).
   */
  readonly requestsInFlightMax: number
  /**
   * The requests that a range may have in flight in each of its other lanes: scans, reads at a
   * snapshot and transaction lookups. It is higher, because fewer of them can share a request.
   */
  readonly slowRequestsInFlightMax: number
  /**
   * Lifts the limit on the size of the scan pages in flight to one range. A standalone node's pages
   * cross no link, and eight large ones would make all other scans of the database wait.
   */
  readonly hasLocalScans?: boolean
}

export const defaultRouterLimits: RouterLimits = {
  operationsMax: 5_000,
  /** Five of the largest values fit. */
  operationBytesMax: 64 * 1024 * 1024,
  /**
   * Enough to spread the fixed cost of a request thinly. A leader handles all of them in one turn.
   */
  requestOperationsMax: 512,
  /** Matches the default size of a Raft append. */
  requestBytesMax: 1024 * 1024,
  requestsInFlightMax: 2,
  slowRequestsInFlightMax: 32,
}

/**
 * Renewals may exceed the limits by half, so that an overload does not end sessions and their
 * locks.
 */
export const RENEWAL_ROOM_FACTOR = 1.5

/** `bytes` includes the extra room for renewals and for lost ranges. */
export function routerLimitsWithin(bytes: number): RouterLimits {
  return { ...defaultRouterLimits, operationBytesMax: Math.floor(bytes / (RENEWAL_ROOM_FACTOR + 1)) }
}

/** Below this, the nodes have time to spare, so a small batch need not wait (decision 0001). */
const CROWDED_OPERATIONS = 128
/**
 * A single busy range reaches this fraction and uses both slots. One of many busy ranges does not.
 */
const CROWDED_FRACTION = 0.25

/**
 * The operations that a batch needs to join another one in flight to its range. Without this
 * minimum, batches would shrink as ranges multiply. See decision 0001.
 */
export function joiningCountMin(unanswered: number, { requestOperationsMax }: RouterLimits): number {
  return unanswered > CROWDED_OPERATIONS ? Math.min(unanswered * CROWDED_FRACTION, requestOperationsMax) : 0
}

/**
 * A write that meets an intent is retried after a random pause of up to this length. Most intents
 * last only for the few syncs of their commit.
 */
export const INTENT_PAUSE_MS = 10
/**
 * Timeout for fetching a transaction's record or a fresh timestamp. It covers a usual election, and
 * leaves the caller time to try again.
 */
export const LOOKUP_MS = 2_000
/**
 * How long an interactive transaction is retried after its first conflict, apart from its lock
 * waits. A queue counts as stopped after the same time, in which several holds of 2 s can end.
 */
export const CONFLICT_TIMEOUT_MS = 10_000

/**
 * How long a request keeps its slot after its last caller has timed out. A slow node then gets no
 * further work, but a lost reply does not block the lane for ever.
 */
export const LATE_REPLY_MS = 5_000
