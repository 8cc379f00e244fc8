import { assert, type ReplicaId } from '@cordillera/base'
import { RangeMetadata } from '@cordillera/ranges'
import { metadataKey } from './engine/engine-keys.js'
import type { MemtableFlusher, StoreDeps } from './flush/memtable-flusher.js'
import { metadataChecksum, tombstone } from './records.js'
import {
  type LiveReplica,
  liveReplica,
  type NewReplica,
  newRecord,
  type ReplicaIdentity,
  type ReplicaState,
} from './replica-catalog.js'
import type { ReplicaRemover } from './replica-remover.js'

/** Creates and removes the replicas of a store, and knows which ids it has used. */
export class ReplicaRecordStore {
  readonly #deps: StoreDeps
  readonly #flusher: MemtableFlusher
  readonly #removals: ReplicaRemover

  constructor(deps: StoreDeps, flusher: MemtableFlusher, removals: ReplicaRemover) {
    this.#deps = deps
    this.#flusher = flusher
    this.#removals = removals
  }

  /** The same map as `StateStore.replicas`. */
  get live(): ReadonlyMap<ReplicaId, ReplicaState> {
    return this.#deps.catalog.live
  }

  /** Only grows. Includes replicas that a merge has absorbed since the last flush. */
  get removed(): ReadonlySet<ReplicaId> {
    return this.#deps.catalog.removed
  }

  /** True if the store has no record of any replica, not even a tombstone. */
  get isEmpty(): boolean {
    return this.#deps.catalog.isEmpty
  }

  /** Whether this store has never used the id. */
  mayCreate(replicaId: ReplicaId): boolean {
    return !this.#deps.catalog.knows(replicaId)
  }

  /** False for the right half of a split until its first flush. */
  isDurable(replicaId: ReplicaId): boolean {
    return this.#deps.catalog.hasRecord(replicaId)
  }

  /** Durably adds empty replicas, and tombstones for `removed`, in one atomic write. */
  create(added: readonly NewReplica[], removed: readonly ReplicaId[] = []): Promise<readonly ReplicaState[]> {
    const { engine, catalog, writer } = this.#deps
    return writer.enqueue(async () => {
      const records = added.map(newRecord)
      catalog.assertCreatable(records)
      await catalog.write(engine.batch(), [...records, ...removed.map(tombstone)], writer)
      const created = records.map((record) => liveReplica(record, new RangeMetadata()))
      for (const replica of created) catalog.live.set(replica.replicaId, replica)
      return created
    })
  }

  /**
   * Replaces the replica with a tombstone and deletes all its keys, in one atomic batch. While a
   * removal runs in the background, the host must not let a snapshot absorb the replica.
   */
  remove(replica: ReplicaState, { isBackground } = { isBackground: false }): Promise<void> {
    return this.#removals.remove(this.#deps.catalog.own(replica), isBackground)
  }

  isRemoving(replica: ReplicaState): boolean {
    return this.#removals.has(replica as LiveReplica)
  }

  /** Call when something waits for the span, the disk space or the log of a removed replica. */
  expediteRemovals(): void {
    this.#removals.expedite()
  }

  /** Atomically hands the replica's state to a new id, and leaves a tombstone for the old one. */
  reassign(replica: ReplicaState, { replicaId, descriptor }: ReplicaIdentity): Promise<ReplicaState> {
    const { engine, catalog, writer } = this.#deps
    const old = catalog.own(replica)
    assert(!this.#removals.has(old), 'a replica that is being removed is not reassigned')
    assert(!old.excluded, 'a reassigned replica can be flushed')
    old.sealed = true
    return writer.enqueue(async () => {
      await this.#flusher.flushNow()
      const { appliedIndex, appliedTerm, metadata, descriptor: before } = old
      assert(!catalog.knows(replicaId), 'a replica id is never used again')
      assert(before.start === descriptor.start && before.end === descriptor.end, 'a successor has the same span')
      assert(!old.dirty, 'a reassigned replica is fully flushed')
      const batch = engine.batch()
      const bytes = metadata.encode(catalog.protocol.current)
      batch.put(metadataKey(replicaId), bytes)
      const applied = { index: appliedIndex, term: appliedTerm }
      const record = { ...newRecord({ replicaId, descriptor, applied }), metadataChecksum: metadataChecksum(bytes) }
      await catalog.write(batch, [tombstone(old.replicaId), record], writer)
      const successor = liveReplica(record, metadata)
      catalog.live.set(replicaId, successor)
      return successor
    })
  }
}
