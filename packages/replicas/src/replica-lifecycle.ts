import { assert, type RangeId, type ReplicaId } from '@cordillera/base'
import { isFrozen, isSurvivor, type RangeRecovery, SYSTEM_RANGE_ID, succeededDescriptor } from '@cordillera/ranges'
import type { ReplicaState } from '@cordillera/storage'
import type { RangeChange, StoreContext } from './context.js'
import type { LeadershipMover } from './leadership-mover.js'
import { beginSplitLog, isAlone, isOutdated, isPartialSplitLog, isRightHalf } from './open-raft-group.js'
import type { ReadyLoop } from './ready-loop.js'
import { type ChooseFirstWrite, writeRecoveryLog } from './recovery-log.js'
import { Replica, type ReplicaHost, type ReplicaObserver } from './replica.js'
import { ReplicaQuarantine } from './replica-quarantine.js'
import type { ReplicaRegistry } from './replica-registry.js'
import type { SnapshotSender } from './snapshots/snapshot-sender.js'

interface LifecycleDeps {
  readonly registry: ReplicaRegistry
  readonly loop: ReadyLoop
  readonly sender: SnapshotSender
  readonly leaderships: LeadershipMover
  readonly observer: ReplicaObserver | undefined
  onSplit(right: ReplicaId): void
}

/** Opens, splits, merges, recovers and destroys the replicas of a store. */
export class ReplicaLifecycle {
  readonly quarantine: ReplicaQuarantine
  readonly #shared: StoreContext
  readonly #deps: LifecycleDeps
  readonly #host: ReplicaHost

  constructor(shared: StoreContext, deps: LifecycleDeps) {
    this.#shared = shared
    this.#deps = deps
    const { registry, leaderships, loop, sender, observer } = deps
    this.quarantine = new ReplicaQuarantine(shared, { registry, leaderships, close: (replica) => this.#close(replica) })
    this.#host = { loop, sender, observer, quarantine: this.quarantine, lifecycle: this }
  }

  /** Starts a replica. Quarantines it instead if its log is damaged or does not fit its state. */
  open(state: ReplicaState): Replica | undefined {
    const { log } = this.#shared
    const { descriptor, replicaId } = state
    // If damage could not be traced to a group, it may have destroyed this replica's log. One that
    // is alone gets this far only after the user has accepted that loss.
    const mayBeLost = log.hasUnattributedDamage && !isAlone(state)
    if (isRightHalf(state) && !log.groups.has(replicaId) && !mayBeLost) beginSplitLog(log, replicaId)
    const group = log.groups.get(replicaId)
    if (group !== undefined && isPartialSplitLog(state, group)) beginSplitLog(log, replicaId)
    if (group === undefined || group.damaged || state.isLost || isOutdated(state, group)) {
      this.quarantine.addDamaged(state, !group ? 'log-missing' : group.damaged ? 'log-damaged' : 'state-damaged')
      return undefined
    }
    const replica = new Replica(state, group, this.#shared, this.#host)
    this.#deps.registry.active.set(descriptor.rangeId, replica)
    this.#deps.observer?.onOpened(replica)
    replica.markDirty()
    return replica
  }

  /** Opens and announces a replica that a snapshot or a recovery has created. */
  openCreated(state: ReplicaState): Replica | undefined {
    if (this.#shared.phase === 'closed') return undefined
    const replica = this.open(state)
    this.#deps.registry.pendingVotes.delete(state.replicaId)
    if (replica !== undefined) this.#announce(replica)
    return replica
  }

  onRangeChanged(replica: Replica, change: RangeChange): void {
    const { kind } = change
    if (kind === 'split') this.#onSplit(replica, change.right)
    else if (kind === 'merge') this.#onMerged(replica, change.right)
    else if (kind === 'membership' || kind === 'snapshot' || kind === 'recover') this.#announce(replica)
    else {
      const { rangeId, epoch, merge } = replica.descriptor
      this.#shared.logger.info('merge-step', { rangeId, step: kind, version: epoch.version, attempt: merge?.attempt })
      this.#shared.onDescriptors([replica.descriptor])
    }
  }

  /** Closes a replica whose range has merged into the range `into`. */
  closeMerged(state: ReplicaState, into: RangeId): void {
    const replica = this.#activeOn(state)
    if (replica !== undefined) this.#close(replica)
    this.quarantine.forget(state)
    this.#deps.registry.mergedInto.set(state.descriptor.rangeId, into)
  }

  /**
   * Durably deletes a removed or quarantined replica. Its id is never used again. Does nothing
   * while a snapshot is being installed, so callers must retry.
   */
  async destroy(state: ReplicaState): Promise<void> {
    const { log, stateStore: store, storeMonitor, logger } = this.#shared
    const { replicaId, descriptor } = state
    const replica = this.#activeOn(state)
    if (store.replicas.get(replicaId) !== state || store.snapshots.isInstalling(replicaId) || replica?.isRestoring)
      return
    if (replica !== undefined) {
      this.#close(replica)
      store.changes.keepHistoryOf(state)
    }
    // A snapshot may replace a quarantined or frozen replica at any moment.
    const isBackground = replica !== undefined && !isFrozen(descriptor) && !storeMonitor.isShort
    await store.replicaRecords.remove(state, { isBackground })
    this.removeLog(replicaId)
    this.quarantine.forget(state)
    await log.flush()
    logger.info('replica-destroyed', { rangeId: descriptor.rangeId, replicaId })
  }

  /**
   * Removes the log of a replica whose tombstone is durable. Its term, vote and last index stay until
   * the node has listed the removal, so that an older state database cannot bring the replica back
   * without them. Its entries go at once, because a full disk may need their space for that list.
   */
  removeLog(replicaId: ReplicaId): void {
    const { log, afterListing, onFatal } = this.#shared
    try {
      const group = log.groups.get(replicaId)
      group?.compactTo(group.lastIndex)
    } catch (error) {
      onFatal(error)
    }
    afterListing(() => {
      try {
        log.removeGroup(replicaId)
      } catch (error) {
        onFatal(error)
      }
    })
  }

  /**
   * Turns the survivor of a range that lost its quorum into the only voter of a new group, under a
   * new id. Returns false if it is not the survivor, is still catching up, or has failed. Calls
   * must not overlap.
   *
   * The new log becomes durable first, and then the state changes in one write. So a crash leaves
   * either the old replica or the complete new one.
   */
  async recover(former: ReplicaState, recovery: RangeRecovery, firstWrite?: ChooseFirstWrite): Promise<boolean> {
    const { log, stateStore: store, logger } = this.#shared
    const { replicaId, descriptor } = former
    const { rangeId, successor, version } = recovery
    if (!isSurvivor(replicaId, descriptor, recovery) || store.snapshots.isInstalling(replicaId)) return false
    if (store.replicaRecords.isRemoving(former)) return false
    // A failed replica may hold half a change, so its recovery has to wait for a restart.
    if (this.#deps.registry.quarantined.get(rangeId)?.reason === 'failed') return false
    const replica = this.#activeOn(former)
    if (replica !== undefined) {
      if (replica.isRestoring || replica.core.commitIndex > former.appliedIndex) return false
      this.#close(replica)
    }
    const { appliedIndex } = former
    const entries = await writeRecoveryLog(log, former, recovery, this.#shared.protocol, firstWrite)
    if (store.replicas.get(replicaId) !== former || store.replicaRecords.isRemoving(former)) return false
    assert(former.appliedIndex === appliedIndex, "the new log begins where the survivor's state ends")
    const next = { replicaId: successor, descriptor: succeededDescriptor(descriptor, recovery) }
    const state = await store.replicaRecords.reassign(former, next)
    this.removeLog(replicaId)
    this.quarantine.forget(former)
    logger.warn('range-recovered', { rangeId, replicaId, successor, version, entries })
    this.openCreated(state)?.campaign()
    return true
  }

  #onSplit(left: Replica, right: ReplicaState): void {
    const { log, logger, onDescriptors } = this.#shared
    const { observer, registry, onSplit } = this.#deps
    const { descriptor, replicaId } = right
    observer?.onSplit(left, right)
    // Damage that could have destroyed this log would have quarantined the older left half too.
    if (!log.groups.has(replicaId)) beginSplitLog(log, replicaId)
    const replica = this.open(right)
    onSplit(replicaId)
    onDescriptors([left.descriptor, descriptor])
    logger.info('range-split', { rangeId: left.descriptor.rangeId, right: descriptor.rangeId, replicaId })
    const vote = registry.pendingVotes.get(replicaId)
    registry.pendingVotes.delete(replicaId)
    if (left.core.role === 'leader') replica?.campaign()
    else if (vote !== undefined) replica?.step(vote.message, vote.from)
  }

  #onMerged(left: Replica, right: ReplicaState): void {
    const { stateStore, logger, onDescriptors, onFatal } = this.#shared
    const { rangeId } = left.descriptor
    this.#deps.observer?.onMerged(left, right)
    this.closeMerged(right, rangeId)
    logger.info('range-merged', { rangeId, right: right.descriptor.rangeId, replicaId: right.replicaId })
    onDescriptors([left.descriptor])
    // The log must outlive the state. After a crash in between, the next start removes it.
    stateStore
      .flush()
      .then(() => this.removeLog(right.replicaId))
      .catch(onFatal)
  }

  #announce({ descriptor, replicaId }: Replica): void {
    const replicas = descriptor.replicas.map((member) => `${member.replicaId}@${member.nodeId} ${member.type}`)
    const { rangeId, epoch } = descriptor
    this.#shared.logger.info('replicas-changed', { rangeId, replicaId, confVersion: epoch.confVersion, replicas })
    this.#shared.onDescriptors([descriptor])
  }

  #activeOn(state: ReplicaState): Replica | undefined {
    const replica = this.#deps.registry.active.get(state.descriptor.rangeId)
    return replica?.state === state ? replica : undefined
  }

  #close(replica: Replica): void {
    const { registry, loop, sender } = this.#deps
    registry.active.delete(replica.descriptor.rangeId)
    loop.awake.replicas.delete(replica)
    loop.touched?.add(replica.descriptor.rangeId)
    sender.forget(replica)
    replica.close()
    if (replica.descriptor.rangeId === SYSTEM_RANGE_ID) this.#shared.onSystemLeadership(undefined)
  }
}
