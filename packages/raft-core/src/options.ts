import {
  assert,
  type CurrentProtocol,
  ELECTION_TIMEOUT_TICKS,
  InvariantViolation,
  type LogIndex,
  RAFT_HEARTBEAT_TICKS,
  type Random,
  type ReplicaId,
} from '@cordillera/base'
import type { Configuration } from './configuration.js'
import type { LogReader } from './log-reader.js'
import type { HardState } from './ready.js'

/** {@link defaultRaftLimits} has a value for every timeout and limit. */
export interface RaftOptions {
  /** A positive integer. */
  readonly replicaId: ReplicaId
  /** The members as of `appliedIndex`. */
  readonly configuration: Configuration
  /** Must be entirely durable when the group starts. */
  readonly log: LogReader
  readonly hardState: HardState
  /** Delivery of committed entries resumes after this index. */
  readonly appliedIndex: LogIndex
  /** Draws the election timeouts. Use a `SeededRandom` with a different seed for each replica. */
  readonly random: Pick<Random, 'below'>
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
  electionTimeoutTicks: ELECTION_TIMEOUT_TICKS,
  heartbeatIntervalTicks: RAFT_HEARTBEAT_TICKS,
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

const POSITIVE_LIMITS = [
  'heartbeatIntervalTicks',
  'inflightMessagesMax',
  'inflightBytesMax',
  'appendBytesMax',
  'committedBytesMax',
  'uncommittedBytesMax',
] as const

function isReplicaId(id: ReplicaId): boolean {
  return Number.isInteger(id) && id > 0
}

export function checkOptions(options: RaftOptions): void {
  const { log, hardState, appliedIndex, configuration, random } = options
  assert(log && hardState && configuration && random, 'log, hardState, configuration and random are required')
  assert(typeof random.below === 'function', 'random must be a Random, such as a SeededRandom')
  assert(isReplicaId(options.replicaId), 'replicaId must be a positive integer')
  const { voters, outgoing, learners } = configuration
  assert(voters && outgoing && learners, 'a configuration must list voters, outgoing and learners')
  for (const half of [voters, outgoing]) {
    const isValid = [...half, ...learners].every((id, at, ids) => isReplicaId(id) && ids.indexOf(id) === at)
    assert(isValid, 'the ids in a configuration must be distinct positive integers')
  }
  for (const name of POSITIVE_LIMITS) {
    if (!(options[name] >= 1)) throw new InvariantViolation(`${name} must be at least 1; see defaultRaftLimits`)
  }
  assert(options.unwrittenCommitsMax >= 0, 'unwrittenCommitsMax must be at least 0')
  assert(
    options.electionTimeoutTicks > options.heartbeatIntervalTicks,
    'electionTimeoutTicks must exceed heartbeatIntervalTicks',
  )
  assert(hardState.term >= (log.termAt(log.lastIndex) ?? 0), 'the hard state must not be older than the log')
  assert(hardState.commitIndex <= log.lastIndex, 'the commit index must be in the log')
  assert(appliedIndex <= log.lastIndex && appliedIndex >= log.compactedIndex, 'the applied index must be in the log')
}
