import {
  type Clock,
  type CurrentProtocol,
  ELECTION_TIMEOUT_TICKS,
  type IdleTimers,
  type Logger,
  type NodeId,
  RAFT_HEARTBEAT_TICKS,
  RAFT_TICK_MS,
  type Random,
  type RangeId,
  type Version,
} from '@cordillera/base'
import type { Message } from '@cordillera/raft-core'
import type { Change, ChangeRecording, Descriptor, Intent } from '@cordillera/ranges'
import type { DecidedReply, RangeReply, RangeRequest, SnapshotMessage } from '@cordillera/rpc'
import type { Disk, MultiRaftLog, StateStore } from '@cordillera/storage'
import type { SystemRange, TimestampIssuer, TimestampSource } from '@cordillera/timestamps'
import { defaultStoreLimits, type StoreLimits, type StoreReport } from './store/store-monitor.js'

export interface ReplicaLinks {
  sendRaft(to: NodeId, rangeId: RangeId, message: Message): boolean
  sendSnapshot(to: NodeId, message: SnapshotMessage): boolean
  sendRequest(to: NodeId, request: RangeRequest, onReply: (reply: RangeReply | undefined) => void): boolean
  isUp(node: NodeId): boolean
  /** See `PeerLinks.isWaiting`. */
  isWaiting?(node: NodeId, what: 'appends' | 'chunks', id: number): boolean
  /** See `PeerLinks.isBackedUp`. */
  isBackedUp?(node: NodeId): boolean
  /** See `PeerLinks.roundTripMs`. */
  roundTripMs?(node: NodeId): number
}

export interface MultiRaftOptions {
  readonly nodeId: NodeId
  readonly clock: Clock
  readonly idleTimers?: IdleTimers
  readonly random: Random
  readonly logger: Logger
  readonly protocol: CurrentProtocol
  readonly disk: Pick<Disk, 'freeBytesNow'>
  readonly log: MultiRaftLog
  /** Users' writes commit before they are durable. This applies only to ranges without peers. */
  readonly skipsSyncs?: boolean | undefined
  readonly stateStore: StateStore
  readonly links: ReplicaLinks
  readonly limits: MultiRaftLimits
  readonly timestamps: TimestampSource
  /** This node's oracle. It issues timestamps only while this store leads the system range. */
  readonly oracle: TimestampIssuer
  /**
   * Called with the system range once this store leads it and has applied all entries of earlier
   * terms. Called with undefined when it no longer leads.
   */
  readonly onSystemLeadership: (range: SystemRange | undefined) => void
  /** Reads the record of an intent's transaction. Rejects if the record is unreachable. */
  readonly lookUpOutcome: (intent: Intent, at: Version) => Promise<DecidedReply>
  /** Reports new and changed descriptors. A split reports both halves together. */
  readonly onDescriptors: (descriptors: readonly Descriptor[]) => void
  /** A leader has applied recorded changes. Without `changes`, it has just begun to lead. */
  readonly onRecorded?: (recording: ChangeRecording, changes?: readonly Change[]) => void
  /** Calls `then` once the node has listed its current replicas outside the state database. */
  readonly afterListing: (then: () => void) => void
  readonly onStoreChanged: (report: StoreReport) => void
  /** Called once, when the store has stopped itself. */
  readonly onFatal: (error: unknown) => void
}

/** The timing and the sizes that apply to all replicas of a store. */
export interface MultiRaftLimits {
  readonly store: StoreLimits
  /** The length of a Raft tick. */
  readonly tickMs: number
  // From here to `uncommittedBytesMax`, these are options of `RaftGroup`, which explains them.
  readonly electionTimeoutTicks: number
  readonly heartbeatIntervalTicks: number
  readonly inflightMessagesMax: number
  readonly inflightBytesMax: number
  readonly appendBytesMax: number
  readonly committedBytesMax: number
  readonly uncommittedBytesMax: number
  /** Limits an entry that combines the blocks of several requests. */
  readonly entryBytesMax: number
  /** Limits the writes of one replica that wait for timestamps. */
  readonly pendingBytesMax: number
  /** Memory for unfinished transactions. Other limits follow from it. */
  readonly intentBytesMax: number
  /** A leader refuses larger values, because each is in memory a dozen times while it is written. */
  readonly valueBytesMax: number
  /** Limits the reads that wait at one replica, and the node's gets that wait for the disk. */
  readonly readsMax: number
  /** Approximate memtable size and age that trigger a flush. See `flush-schedule.ts`. */
  readonly stateFlushBytes: number
  readonly stateFlushMs: number
  /** How long a flush may wait for the safe point, unless the memtables grow too large. */
  readonly stateFlushWaitMsMax: number
  /** How much log a range keeps for lagging replicas. Beyond that they need a snapshot. */
  readonly retainedEntriesMax: number
  readonly retainedBytesMax: number
  /** Replaces `retainedBytesMax` while all nodes of the range are connected. */
  readonly connectedRetainedBytesMax: number
  /** A watch of more ranges spends a round trip on finding those that have changed. */
  readonly narrowWatchRangesMax: number
}

export const defaultMultiRaftLimits: MultiRaftLimits = {
  store: defaultStoreLimits,
  tickMs: RAFT_TICK_MS,
  electionTimeoutTicks: ELECTION_TIMEOUT_TICKS,
  heartbeatIntervalTicks: RAFT_HEARTBEAT_TICKS,
  /** This and the next four equal `defaultRaftLimits` of raft-core, which gives the reasons. */
  inflightMessagesMax: 256,
  inflightBytesMax: 8 << 20,
  appendBytesMax: 1 << 20,
  committedBytesMax: 1 << 20,
  uncommittedBytesMax: 32 << 20,
  /** A combined entry fits into one append. */
  entryBytesMax: 1 << 20,
  /** The largest command fits. */
  pendingBytesMax: 16 << 20,
  intentBytesMax: Number.POSITIVE_INFINITY,
  valueBytesMax: Number.POSITIVE_INFINITY,
  /**
   * Bounds the memory of waiting reads. It is room for all calls of three routers with default
   * limits.
   */
  readsMax: 16_384,
  /** Larger flushes write overwritten keys less often, but leave more to replay after a crash. */
  stateFlushBytes: 32 << 20,
  stateFlushMs: 30_000,
  /** Covers several of the reports that move the safe point. */
  stateFlushWaitMsMax: 5_000,
  retainedEntriesMax: 10_000,
  /**
   * Small, because a node that is down may never return, and its log pins segments that all ranges
   * share.
   */
  retainedBytesMax: 16 << 20,
  /** A connected lagging follower is likely to catch up, and a snapshot would add to its load. */
  connectedRetainedBytesMax: 256 << 20,
  narrowWatchRangesMax: 32,
}

export class MultiRaftCounters {
  raftMessagesSent = 0
  raftMessagesReceived = 0
  leaderChanges = 0
  snapshotsSent = 0
  snapshotsInstalled = 0
  snapshotBytesSent = 0
  snapshotBytesReceived = 0
}
