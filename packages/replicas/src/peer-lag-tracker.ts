import type { LogIndex, ReplicaId } from '@cordillera/base'
import type { GroupLog } from '@cordillera/storage'
import type { CatchUpWriteThrottle } from './catch-up-write-throttle.js'
import type { ReplicaContext } from './context.js'

/** A peer that lacks more entries than this is behind, however recent they are. */
const LAG_ENTRIES_MAX = 1_024

interface TrackedReplica extends Pick<ReplicaContext, 'core' | 'state' | 'shared'> {
  readonly log: GroupLog
  isConnected(peer: ReplicaId): boolean
}

/** Judges how far the peers of a replica are behind, and slows writes for those that must catch up. */
export class PeerLagTracker {
  readonly #replica: TrackedReplica
  readonly #throttle: CatchUpWriteThrottle
  /** The follower that should take over once it has caught up. Each check of the lag clears it. */
  #awaitedSuccessor: ReplicaId = 0
  /** The commit index at the start of this election timeout, and of the one before. */
  #recentCommit: LogIndex
  #overdueCommit: LogIndex
  #ticksSinceRecentCommit = 0

  constructor(replica: TrackedReplica, throttle: CatchUpWriteThrottle) {
    this.#replica = replica
    this.#throttle = throttle
    this.#recentCommit = replica.core.commitIndex
    this.#overdueCommit = replica.core.commitIndex
  }

  /** Runs at every tick of a group that is awake. Once it quiesces, all its commits count as old. */
  ageCommits(): void {
    const { core, shared } = this.#replica
    if (core.quiescent) this.#overdueCommit = this.#recentCommit = core.commitIndex
    if (++this.#ticksSinceRecentCommit < shared.limits.electionTimeoutTicks) return
    this.#ticksSinceRecentCommit = 0
    this.#overdueCommit = this.#recentCommit
    this.#recentCommit = core.commitIndex
    if (core.role === 'leader') this.#throttle.onLag(this.#awaitedLagBytes())
    this.#awaitedSuccessor = 0
  }

  /** Lets writes yield to a follower, as they do to a learner. Repeat the call while it applies. */
  awaitSuccessor(peer: ReplicaId): void {
    this.#awaitedSuccessor = peer
  }

  /** Sums the lag of learners and the successor, unless they are caught up or get no entries. */
  #awaitedLagBytes(): number {
    const { core, log, state } = this.#replica
    let bytes = 0
    for (const { replicaId, type } of state.descriptor.replicas) {
      const isAwaited = type === 'learner' || replicaId === this.#awaitedSuccessor
      const progress = isAwaited ? core.progressOf(replicaId) : undefined
      if (progress?.state !== 'replicate' || !this.#replica.isConnected(replicaId)) continue
      if (!this.isCaughtUp(replicaId)) bytes += log.bytesAfter(progress.matchIndex)
    }
    return bytes
  }

  /**
   * True unless the peer is known to have what was committed one to two election timeouts ago
   * (thesis 4.2.1). A count of entries says too little: a few large ones can take minutes to copy.
   */
  isOverdue(peer: ReplicaId): boolean {
    const { core, state } = this.#replica
    return peer !== state.replicaId && (core.progressOf(peer)?.matchIndex ?? 0) < this.#overdueCommit
  }

  /** Whether the peer could vote or lead without making writes wait. Only a leader knows. */
  isCaughtUp(peer: ReplicaId): boolean {
    const { core, state } = this.#replica
    if (peer === state.replicaId) return true
    const progress = core.progressOf(peer)
    if (progress === undefined || progress.state === 'snapshot') return false
    return core.lastIndex - progress.matchIndex <= LAG_ENTRIES_MAX && !this.isOverdue(peer)
  }
}
