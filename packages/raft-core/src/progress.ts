import type { LogIndex, ReplicaId } from '@cordillera/base'
import { Inflights } from './inflights.js'

/**
 * The leader's replication state for one peer.
 * - `probe`: the leader is looking for the last matching entry. It sends one append, then pauses
 *   until the peer replies to that append or to a heartbeat. A repeated probe has no entries.
 * - `replicate`: the leader pipelines appends, up to the in-flight window.
 * - `snapshot`: the peer is empty or needs compacted entries. Appends wait for the snapshot to end.
 *
 * `0 <= matchIndex < nextIndex <= lastIndex + 1`. The peer's log is durable up to `matchIndex`,
 * which therefore never decreases.
 */
export class PeerProgress {
  readonly id: ReplicaId
  matchIndex: LogIndex = 0
  nextIndex: LogIndex
  state: ProgressState = 'probe'
  /** No append is sent until the peer replies. */
  paused = false
  /** Entries from `nextIndex` on have left as a probe. On a slow link, they are still on their way. */
  hasProbed = false
  /** Send an append even if it is empty. The reply reveals whether earlier appends were lost. */
  forceAppend = false
  /** The peer has replied since the last CheckQuorum (thesis 6.2). */
  recentlyActive = false
  readonly inflights = new Inflights()

  constructor(id: ReplicaId, nextIndex: LogIndex) {
    this.id = id
    this.nextIndex = nextIndex
  }

  /** The peer has the whole log and no append is due. An append would wake a quiesced peer. */
  isCaughtUp(lastIndex: LogIndex): boolean {
    return this.matchIndex === lastIndex && this.state === 'replicate' && !this.forceAppend
  }

  /** Returns whether `matchIndex` advanced. */
  onAccepted(index: LogIndex): boolean {
    const hasAdvanced = index > this.matchIndex
    if (hasAdvanced) {
      this.matchIndex = index
      this.paused = false
    }
    if (index >= this.nextIndex) this.nextIndex = index + 1
    if (this.state === 'replicate') this.inflights.freeTo(index)
    else if (index >= this.matchIndex) this.become('replicate')
    return hasAdvanced
  }

  /** Moves `nextIndex` back after a rejected append. Returns false if the rejection is stale. */
  onRejected(rejectedIndex: LogIndex, hintIndex: LogIndex): boolean {
    if (this.state === 'replicate') {
      if (rejectedIndex <= this.matchIndex) return false
      this.become('probe')
      return true
    }
    if (this.state === 'snapshot' || rejectedIndex !== this.nextIndex - 1) return false
    this.nextIndex = Math.max(Math.min(rejectedIndex, hintIndex + 1), this.matchIndex + 1)
    this.paused = false
    this.hasProbed = false
    return true
  }

  /** Takes back the appends after `prevIndex`, and pauses. Earlier ones are still on their way. */
  onUnsent(prevIndex: LogIndex): void {
    if (this.state !== 'replicate') return
    this.nextIndex = Math.max(this.matchIndex, Math.min(prevIndex, this.nextIndex - 1)) + 1
    this.inflights.dropAfter(this.nextIndex - 1)
    this.paused = true
  }

  become(state: ProgressState): void {
    this.state = state
    this.nextIndex = this.matchIndex + 1
    this.paused = false
    this.hasProbed = false
    if (state === 'replicate') this.forceAppend = false
    this.inflights.clear()
  }
}

type ProgressState = 'probe' | 'replicate' | 'snapshot'

export interface ProgressStatus {
  readonly matchIndex: LogIndex
  readonly nextIndex: LogIndex
  readonly state: ProgressState
  /** The peer has replied since the last CheckQuorum. This goes stale in a quiesced group. */
  readonly recentlyActive: boolean
}
