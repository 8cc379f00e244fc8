import { assert, type CurrentProtocol, type LogIndex, NONE, type Random, type ReplicaId } from '@cordillera/base'
import type { Configuration } from './configuration.js'
import type { LogReader } from './log-reader.js'
import type { HardState } from './ready.js'

export interface RaftOptions {
  readonly replicaId: ReplicaId
  readonly configuration: Configuration
  /** Must be entirely durable when the group starts. */
  readonly log: LogReader
  readonly hardState: HardState
  /** Delivery of committed entries resumes after this index. */
  readonly appliedIndex: LogIndex
  readonly random: Random
  /** Goes into every entry that this replica creates. Defaults to the first protocol. */
  readonly protocol?: CurrentProtocol
  /** The actual timeout is drawn uniformly from [n, 2n). Must exceed the heartbeat interval. */
  readonly electionTimeoutTicks: number
  readonly heartbeatIntervalTicks: number
  /** Limits on unacknowledged appends per peer. The last message may exceed the byte limit. */
  readonly inflightMessagesMax: number
  readonly inflightBytesMax: number
  /** Limit on entry bytes per append. A larger entry is sent alone. */
  readonly appendBytesMax: number
  /** Soft limit on committed bytes per `Ready`, and on bytes delivered but not yet applied. */
  readonly committedBytesMax: number
  /** Limit on a leader's uncommitted proposals. A single proposal may exceed it. */
  readonly uncommittedBytesMax: number
  /**
   * How many committed commands the stored commit index may lack when entries are written. After a
   * restart, they apply only once there is a leader. 0 writes it with nearly every entry.
   */
  readonly unwrittenCommitsMax: number
}

/** Suitable for ticks of 100 ms. */
export const defaultRaftLimits = {
  /**
   * One to two seconds. A longer timeout prolongs outages, and a shorter one mistakes a pause for
   * one.
   */
  electionTimeoutTicks: 10,
  /** Three heartbeats fit into the shortest election timeout, so a lost one starts no election. */
  heartbeatIntervalTicks: 3,
  /** Lets a leader send an append every millisecond to a peer that is 250 ms away. */
  inflightMessagesMax: 256,
  /** Sustains 80 MiB/s over a round trip of 100 ms, and bounds the queue for a slow peer. */
  inflightBytesMax: 8 * 1024 * 1024,
  /** Several appends fit in flight, so a follower can write one while the next is on its way. */
  appendBytesMax: 1024 * 1024,
  /** Applying blocks the event loop, so one group gets no more than a full append at a time. */
  committedBytesMax: 1024 * 1024,
  /** Several times the bytes in flight, so it refuses proposals only if the quorum falls behind. */
  uncommittedBytesMax: 32 * 1024 * 1024,
  /** A larger value would save few writes, and leave more entries to apply after an election. */
  unwrittenCommitsMax: 64,
} as const

export function checkOptions(options: RaftOptions): void {
  const { log, hardState, appliedIndex } = options
  assert(options.replicaId !== NONE, 'a replica must have an id')
  assert(options.heartbeatIntervalTicks >= 1, 'heartbeats must be at least a tick apart')
  assert(options.electionTimeoutTicks > options.heartbeatIntervalTicks, 'heartbeats must precede the timeout')
  assert(options.inflightMessagesMax >= 1 && options.inflightBytesMax >= 1, 'in-flight limits must be positive')
  assert(hardState.term >= (log.termAt(log.lastIndex) ?? 0), 'the hard state must not be older than the log')
  assert(hardState.commitIndex <= log.lastIndex, 'the commit index must be in the log')
  assert(appliedIndex <= log.lastIndex && appliedIndex >= log.compactedIndex, 'the applied index must be in the log')
}
