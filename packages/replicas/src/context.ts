import type { CordilleraError, NodeId } from '@cordillera/base'
import type { Entry, RaftGroup } from '@cordillera/raft-core'
import type { AdminCommand } from '@cordillera/ranges'
import type { RefusedReply } from '@cordillera/rpc'
import type { ReplicaState } from '@cordillera/storage'
import type { ElectionHistory } from './election-history.js'
import type { IdempotencyGcHorizon } from './idempotency-gc-horizon.js'
import type { KeyReservationTable } from './key-reservation-table.js'
import type { MultiRaftCounters, MultiRaftOptions } from './multi-raft-options.js'
import type { PendingProposals, ReplyTo } from './pending-proposals.js'
import type { PiggybackedTimestamps } from './piggybacked-timestamps.js'
import type { LeadershipConfirmer } from './reads/leadership-confirmer.js'
import type { RecentGetTracker } from './recent-get-tracker.js'
import type { StoreMonitor } from './store/store-monitor.js'
import type { LeaderTimestampOrder } from './timestamp-order.js'
import type { WriteThrottle } from './write-throttle.js'

/** The services that all replicas of a store share. */
export interface StoreContext extends MultiRaftOptions {
  phase: 'running' | 'draining' | 'closed'
  readonly counts: MultiRaftCounters
  readonly elections: ElectionHistory
  readonly storeMonitor: StoreMonitor
  readonly throttle: WriteThrottle
  readonly idempotencyHorizon: IdempotencyGcHorizon
  readonly piggybacked: PiggybackedTimestamps
  readonly confirmer: LeadershipConfirmer
  readonly gets: RecentGetTracker
  readonly reservations: KeyReservationTable
  /** Stops the store. Only the first call has an effect. */
  readonly onFatal: (error: unknown) => void
}

/** A `Replica` as its read, write and apply paths see it. */
export interface ReplicaContext {
  readonly shared: StoreContext
  readonly core: RaftGroup
  readonly state: ReplicaState
  readonly order: LeaderTimestampOrder
  readonly proposals: PendingProposals
  /** Placement derives the range's load from these totals. */
  readonly counts: { readBytes: number }
  readonly leaderNode: NodeId
  readonly isReadyLeader: boolean
  readonly isServing: boolean
  readonly isClosed: boolean
  markDirty(): void
  wake(): void
  refused(reason: RefusedReply['reason']): RefusedReply
  onApplied(last: Entry, count: number): void
  onRangeChanged(change: RangeChange): void
  onUnreadable(error: CordilleraError): RefusedReply['reason']
  /** Stops the replica after an exception that may have left it half changed. */
  onFailed(error: unknown): void
  /** Fails one request after an exception that has changed no replicated state. */
  onRequestFailed(error: unknown, reply: ReplyTo): void
}

/** Why a descriptor has changed. `right` is the local replica that was split off or merged in. */
export type RangeChange =
  | { readonly kind: 'split' | 'merge'; readonly right: ReplicaState }
  | { readonly kind: 'membership' | 'snapshot' | Exclude<AdminCommand['kind'], 'split' | 'merge'> }
