import type { MemoryBudget, MemoryPool } from '@cordillera/base'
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
  /** A `Range` in key order that exceeds this is sent in pages. By default, none is. */
  readonly listBytesMax?: number
  /** The deadline for the next page of a list or count. Throws if the client has left. */
  pageDeadlineMs?(): number
  /**
   * Runs `read`, which counts the bytes that it keeps for the answer. If they do not fit, it runs
   * again once there is room, as in `MemoryReservation.holdGrowing`. The server releases them.
   * Ask for admission inside `read`, or the waiting calls of one user could fill the router.
   */
  withMemory<Result>(read: (count: CountBytes) => Promise<Result>): Promise<Result>
}

/** Throws if there is no room, or if the client has left. A negative amount gives bytes back. */
export type CountBytes = (bytes: number) => void

/** The pools of the node's budget. They are separate, so that none can starve the others. */
export interface EtcdBudget {
  /** A request that is arriving cannot wait behind large answers. */
  readonly requests: MemoryPool
  readonly renewals: MemoryPool
  readonly answers: MemoryPool
  /** Open streams and watches may last for ever. */
  readonly streams: MemoryPool
  /** Events that wait for a full stream. They can be dropped, and read again. */
  readonly backlog: MemoryPool
}

export function etcdBudgetOf(budget: MemoryBudget): EtcdBudget {
  return {
    requests: budget.pool('etcd-requests', 1 / 2),
    renewals: budget.pool('etcd-renewals', 1 / 8),
    answers: budget.pool('etcd-answers'),
    streams: budget.pool('etcd-streams', 3 / 8),
    backlog: budget.pool('etcd-backlog', 1 / 16),
  }
}
