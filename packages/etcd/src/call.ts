import type { Login } from '@cordillera/ranges'

/** The client behind a request or a stream. */
export interface Caller {
  /** Undefined if the cluster has no access control. */
  readonly login: Login | undefined
}

/** The context of one request. */
export interface Call extends Caller {
  /** An absolute time on the gateway's clock. */
  readonly deadlineMs: number
  /**
   * Charges further bytes to the node's memory budget, or throws OVERLOADED. The server releases
   * them once the call has ended and its response is sent. It also throws if the client has left.
   */
  reserve(bytes: number): void
}
