import type { LogIndex, NodeId, RangeId, ReplicaId } from '@cordillera/base'
import { SYSTEM_RANGE_ID } from '@cordillera/ranges'
import { refreshSafePoint } from '@cordillera/timestamps'
import type { StoreContext } from '../context.js'
import type { Replica } from '../replica.js'
import type { SnapshotSender } from '../snapshots/snapshot-sender.js'
import { isFlushDue, WAITING_FLUSHES_MAX } from './flush-schedule.js'
import { LOW_SPACE_FLUSH_WAIT_MS, SpaceReclaimScheduler } from './space-reclaim-scheduler.js'

/** Room for the records that the oracle writes during and after a flush. */
const IDLE_BYTES_MAX = 4 << 10
/** With room for fewer compactions than this, no flush of deletes is expedited. */
const TIGHT_COMPACTIONS = 4

/**
 * Flushes the state database and compacts the Raft logs.
 *
 * A log is never compacted past the local flushed index. Below that, it keeps a bounded tail for
 * lagging replicas, and everything after a snapshot in flight. An oversized log keeps neither.
 * Quiescent groups are compacted too, or they would pin the shared segments. Each store decides
 * alone, because a truncation command in the log would wake those groups.
 */
export class LogRetention {
  readonly #shared: StoreContext
  readonly #sender: SnapshotSender
  readonly #byRange: ReadonlyMap<RangeId, Replica>
  /** The index that all replicas of a range hold, according to its leader. */
  readonly #replicated = new Map<RangeId, LogIndex>()
  /** The indexes that each node has acknowledged since its link came up. */
  readonly #reported = new Map<NodeId, Map<RangeId, LogIndex>>()
  /** Each replica's applied index on disk. This class never compacts a log beyond it. */
  #flushed: ReadonlyMap<ReplicaId, LogIndex> = new Map()
  readonly #reclaimer: SpaceReclaimScheduler
  /** This class runs at most one flush at a time. */
  #flushing = false
  #lastFlushAt: number
  #flushesAtLastWait = -1
  #overfull: ReadonlySet<ReplicaId> = new Set()

  constructor(shared: StoreContext, byRange: ReadonlyMap<RangeId, Replica>, sender: SnapshotSender) {
    this.#shared = shared
    this.#byRange = byRange
    this.#sender = sender
    this.#lastFlushAt = shared.clock.now()
    this.#reclaimer = new SpaceReclaimScheduler(shared)
  }

  get hasWork(): boolean {
    return this.#shared.stateStore.flusher.isFlushing || this.#reclaimer.hasWork
  }

  onTick(): void {
    const { limits, clock, nodeId } = this.#shared
    const { flusher, stats } = this.#shared.stateStore
    const isOverfull = this.#overfull.size > 0
    const { isShort, canFlush } = this.#shared.storeMonitor
    const mayExpedite = !this.#couldHistoryFillDisk()
    const isUrgent = isOverfull && !isShort && mayExpedite
    const isFull = flusher.isFull || flusher.unflushedBytes >= WAITING_FLUSHES_MAX * limits.stateFlushBytes
    if (this.#flushing && (isUrgent || isFull) && mayExpedite) flusher.expedite()
    if (flusher.isAwaitingSafePoint) this.#onWaiting()
    this.#reclaimer.onTick()
    if (this.#flushing || !canFlush) return
    const { bytesToFlush, unflushedBytes } = flusher
    const ageMs = clock.now() - this.#lastFlushAt
    const unflushed = { bytesToFlush, unflushedBytes, flushedBytes: stats.bytesFlushed, ageMs }
    if (!isUrgent && flusher.isFlushing) return
    if (!isOverfull && flusher.isFlushWasteful) return
    if (!(isOverfull || flusher.isFull || isFlushDue(nodeId, limits, unflushed))) return
    if (!isOverfull && this.#isIdle()) this.compactFlushed()
    else this.#flush(isUrgent ? 0 : isShort ? LOW_SPACE_FLUSH_WAIT_MS : limits.stateFlushWaitMsMax)
  }

  /** A flush that does not wait for the safe point copies each deleted value to the history. */
  #couldHistoryFillDisk(): boolean {
    const { storeMonitor } = this.#shared
    const { flusher, garbageCollector } = this.#shared.stateStore
    const hasDeletes = flusher.hasUnflushedDeletes || flusher.isFlushingDeletes
    return hasDeletes && storeMonitor.freeBytes < TIGHT_COMPACTIONS * garbageCollector.compactionBytes
  }

  /** The safe point passes the oracle's own last record only after a newer timestamp is issued. */
  #onWaiting(): void {
    const { stateStore, oracle, timestamps } = this.#shared
    const isFirst = this.#flushesAtLastWait !== stateStore.stats.flushes
    this.#flushesAtLastWait = stateStore.stats.flushes
    if (isFirst) timestamps.request({ claim: () => ({ count: 1, grant: () => {}, release: () => {} }) })
    refreshSafePoint(oracle, timestamps)
  }

  /** The oracle's last records stay unflushed, or each flush would cause the next. */
  #isIdle(): boolean {
    const { flusher, garbageCollector, replicas } = this.#shared.stateStore
    if (flusher.unflushedBytes > IDLE_BYTES_MAX || garbageCollector.holdsHistory) return false
    return [...replicas.values()].every(
      ({ descriptor, appliedIndex, flushedIndex }) =>
        descriptor.rangeId === SYSTEM_RANGE_ID || appliedIndex === flushedIndex,
    )
  }

  /** Catches up with the flushes of others, including the one that ended the previous run. */
  compactFlushed(): void {
    this.#lastFlushAt = this.#shared.clock.now()
    this.#compactAll(
      new Map(Array.from(this.#byRange.values(), ({ replicaId, state }) => [replicaId, state.flushedIndex])),
    )
  }

  /** Called when the log is too large, with the groups that pin its oldest segment. */
  onLogBytesMax(groups: readonly ReplicaId[]): void {
    this.#overfull = new Set(groups)
    this.#shared.stateStore.replicaRecords.expediteRemovals()
  }

  /** Takes a leader's report. Indexes only rise, so a late report is harmless. */
  onReplicated(indexes: Iterable<readonly [RangeId, LogIndex]>): void {
    for (const [rangeId, index] of indexes) this.#advance(rangeId, index)
  }

  #advance(rangeId: RangeId, index: LogIndex): void {
    if (index > (this.#replicated.get(rangeId) ?? 0)) this.#replicated.set(rangeId, index)
    this.#compact(rangeId)
  }

  /** The replicated indexes of the ranges led here that each node has yet to acknowledge. */
  replicatedIndexes(): Map<NodeId, [RangeId, LogIndex][]> {
    const byNode = new Map<NodeId, [RangeId, LogIndex][]>()
    for (const [rangeId, replica] of this.#byRange) {
      if (replica.core.role !== 'leader') continue
      const known = this.#replicated.get(rangeId) ?? 0
      // Most ranges are idle and fully replicated.
      const index = known >= replica.core.lastIndex ? known : this.#leastMatch(replica)
      if (index > known) this.#advance(rangeId, index)
      for (const { nodeId, replicaId } of replica.descriptor.replicas) {
        if (replicaId === replica.replicaId || index <= (this.#reported.get(nodeId)?.get(rangeId) ?? 0)) continue
        const list = byNode.get(nodeId)
        if (list === undefined) byNode.set(nodeId, [[rangeId, index]])
        else list.push([rangeId, index])
      }
    }
    return byNode
  }

  onAcknowledged(node: NodeId, indexes: readonly (readonly [RangeId, LogIndex])[]): void {
    const reported = this.#reported.get(node) ?? new Map<RangeId, LogIndex>()
    this.#reported.set(node, reported)
    for (const [rangeId, index] of indexes) reported.set(rangeId, index)
  }

  /** The node may have restarted and forgotten the indexes. */
  onLinkUp(node: NodeId): void {
    this.#reported.delete(node)
  }

  #leastMatch(leader: Replica): LogIndex {
    // Followers alone can commit an entry that the leader would lose in a power failure.
    let least = Math.min(leader.core.commitIndex, leader.core.durableIndex)
    for (const member of leader.descriptor.replicas) {
      if (member.replicaId === leader.replicaId) continue
      least = Math.min(least, leader.core.progressOf(member.replicaId)?.matchIndex ?? 0)
    }
    return least
  }

  #flush(waitMsMax: number): void {
    const { stateStore, clock, oracle, timestamps, onFatal } = this.#shared
    this.#flushing = true
    this.#lastFlushAt = clock.now()
    stateStore
      .flush(waitMsMax)
      .then((flushed) => this.#onFlushed(flushed))
      .catch(onFatal)
    if (waitMsMax > 0) refreshSafePoint(oracle, timestamps)
  }

  #onFlushed(flushed: ReadonlyMap<ReplicaId, LogIndex>): void {
    const { clock, logger } = this.#shared
    this.#flushing = false
    logger.debug('state-flushed', { ms: Math.round(clock.now() - this.#lastFlushAt) })
    this.#compactAll(flushed)
    this.#overfull = new Set()
    this.#shared.throttle.releaseWrites()
  }

  #compactAll(flushed: ReadonlyMap<ReplicaId, LogIndex>): void {
    this.#flushed = flushed
    for (const replica of this.#byRange.values()) {
      const index = flushed.get(replica.replicaId)
      if (index !== undefined && index <= replica.log.lastIndex) replica.log.recordFlushed(index)
    }
    for (const rangeId of this.#byRange.keys()) this.#compact(rangeId)
  }

  #compact(rangeId: RangeId): void {
    const replica = this.#byRange.get(rangeId)
    if (replica === undefined || replica.isRestoring) return
    const { log, replicaId } = replica
    const flushed = this.#flushed.get(replicaId) ?? 0
    if (flushed <= log.compactedIndex) return
    const index = Math.min(flushed, this.#compactableIndex(replica))
    if (index <= log.compactedIndex) return
    try {
      log.compactTo(index)
    } catch (error) {
      // The caller is a timer or a peer, and cannot handle a disk failure.
      this.#shared.onFatal(error)
    }
  }

  #compactableIndex(replica: Replica): LogIndex {
    if (this.#overfull.has(replica.replicaId) || replica.descriptor.replicas.length === 1) return replica.log.lastIndex
    const { retainedEntriesMax } = this.#shared.limits
    const retainedBytesMax = this.#retainedBytesMax(replica)
    const replicated = this.#replicated.get(replica.descriptor.rangeId) ?? 0
    const index = Math.max(replicated, replica.log.retentionIndex(retainedEntriesMax, retainedBytesMax))
    return Math.min(index, this.#sender.pinnedIndex(replica) ?? index)
  }

  /** During a bulk load, a healthy follower can fall `retainedBytesMax` behind in a second. */
  #retainedBytesMax({ descriptor }: Replica): number {
    const { limits, links, storeMonitor, nodeId: self } = this.#shared
    const areAllUp = descriptor.replicas.every(({ nodeId }) => nodeId === self || links.isUp(nodeId))
    return areAllUp && !storeMonitor.isShort ? limits.connectedRetainedBytesMax : limits.retainedBytesMax
  }
}
