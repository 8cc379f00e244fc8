import { type LogIndex, NONE, type ReplicaId, type Term } from '@cordillera/base'
import type { Configuration } from './configuration.js'
import type { Message } from './message.js'
import type { RaftOptions } from './options.js'
import { RaftLogView } from './raft-log-view.js'
import type { Ready } from './ready.js'
import type { Role } from './role.js'

/** The private state of a `RaftGroup`. The rules of Raft are functions that operate on it. */
export class RaftState {
  readonly options: RaftOptions
  readonly id: ReplicaId
  readonly log: RaftLogView
  /** The configuration as of the applied index. */
  configuration: Configuration
  role: Role = { kind: 'follower', leader: NONE }
  term: Term
  vote: ReplicaId
  commitIndex: LogIndex
  /** The last entry given to the host to apply: `appliedIndex <= deliveredIndex <= commitIndex`. */
  deliveredIndex: LogIndex
  appliedIndex: LogIndex
  /** Bytes delivered since the host last finished applying everything. */
  applyingBytes = 0

  /** Ticks since the last leader message or election. On a leader, since the last CheckQuorum. */
  electionElapsedTicks = 0
  /** The randomized election timeout. */
  electionDueTicks = 0
  /** Added to the election timeout. */
  campaignDelayTicks = 0
  quiescent = false
  /** While the host installs a snapshot, the group neither delivers entries nor campaigns. */
  isRestoring = false

  readonly outbox = new ReadyOutbox()

  constructor(options: RaftOptions) {
    this.options = options
    this.id = options.replicaId
    this.log = new RaftLogView(options.log)
    this.configuration = options.configuration
    this.term = options.hardState.term
    this.vote = options.hardState.vote
    this.appliedIndex = options.appliedIndex
    this.deliveredIndex = options.appliedIndex
    this.commitIndex = Math.max(options.hardState.commitIndex, options.appliedIndex)
    this.outbox.writtenTerm = this.term
    this.outbox.writtenVote = this.vote
    this.outbox.writtenCommit = options.hardState.commitIndex
    this.outbox.reportedTerm = this.term
    this.restartElectionTimer()
  }

  get leader(): ReplicaId {
    const { role } = this
    if (role.kind === 'leader') return this.id
    return role.kind === 'follower' ? role.leader : NONE
  }

  restartElectionTimer(): void {
    const { electionTimeoutTicks, random } = this.options
    this.electionElapsedTicks = 0
    this.electionDueTicks = electionTimeoutTicks + random.below(electionTimeoutTicks)
  }

  send(message: Message): void {
    this.outbox.messages = pushed(this.outbox.messages, message)
  }

  /** Holds the message back until all writes so far are durable. */
  sendAfterSync(message: Message): void {
    this.outbox.messagesAfterSync = pushed(this.outbox.messagesAfterSync, message)
  }
}

/** Work queued for the next `Ready`, and a record of what the host already knows. */
class ReadyOutbox {
  messages: Message[] = EMPTY
  messagesAfterSync: Message[] = EMPTY
  /** Peers that need a snapshot. */
  snapshots: ReplicaId[] = EMPTY
  /** The next load to request. Only one load runs at a time. */
  load: Ready['load']
  /** The peer that needs `load`, or `NONE` if this replica needs the entries to apply them. */
  loadPeer: ReplicaId = NONE
  lastLoadPeer: ReplicaId = NONE
  isLoading = false
  /** The next committed entries are not in memory, so delivery waits for `onLoaded`. */
  applyWaitsForLoad = false
  lastSyncToken = 0
  /** The hard state last given to the host. */
  writtenTerm: Term = 0
  writtenVote: ReplicaId = NONE
  writtenCommit: LogIndex = 0
  /** The role last reported to the host. */
  reportedRole: Role['kind'] = 'follower'
  reportedTerm: Term = 0
  reportedLeader: ReplicaId = NONE
}

/** Appends to a list that may be {@link EMPTY}. The caller must keep the returned list. */
export function pushed<T>(list: T[], item: T): T[] {
  if (list.length === 0) return [item]
  list.push(item)
  return list
}

/** Shared by all empty lists to avoid allocations. Append with {@link pushed} only. */
export const EMPTY: never[] = []
