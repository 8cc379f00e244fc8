import { assert, type ReplicaId } from '@cordillera/base'
import { DedupTable, type Descriptor } from '@cordillera/ranges'
import { feedDeletes } from './batch-feed.js'
import type { CheckedEngine } from './checked-engine.js'
import { dataSpan, dedupKey, historySpan, idempotencySpan } from './engine-keys.js'
import type { Overlay } from './memtables.js'
import { dedupChecksum, type LiveRecord } from './records.js'
import {
  type LiveReplica,
  liveReplica,
  type NewReplica,
  type ReplicaCatalog,
  type ReplicaState,
} from './replica-catalog.js'
import type { Writers } from './writers.js'

/** What a replica that takes another one's place, with all that it has, is. */
export interface Successor {
  readonly replicaId: ReplicaId
  /** Of the same span. */
  readonly descriptor: Descriptor
}

interface ReplicaLifecycleParts {
  readonly engine: CheckedEngine
  readonly catalog: ReplicaCatalog
  readonly overlay: Overlay
  readonly writers: Writers
  /** Of a writer: makes everything applied durable. */
  flush(): Promise<unknown>
}

/**
 * Replicas that come, go, or take another one's place: each time one atomic write, behind other writers, and durable when it resolves. See
 * `StateStore`. Those that a snapshot brings, or a split, come elsewhere.
 */
export class ReplicaLifecycle {
  readonly #parts: ReplicaLifecycleParts

  constructor(parts: ReplicaLifecycleParts) {
    this.#parts = parts
  }

  /** `removed` are ids that must never be used again. */
  create(added: readonly NewReplica[], removed: readonly ReplicaId[]): Promise<readonly ReplicaState[]> {
    const { engine, catalog, writers } = this.#parts
    return writers.enqueue(async () => {
      const records: LiveRecord[] = []
      for (const { replicaId, descriptor, applied } of added) {
        const { index: appliedIndex, term: appliedTerm } = applied
        records.push({ kind: 'live', replicaId, descriptor, appliedIndex, appliedTerm, dedupChecksum: 0 })
      }
      catalog.assertCreatable(records)
      const batch = engine.batch()
      const tombstones = removed.map((replicaId) => ({ kind: 'removed', replicaId }) as const)
      const staged = catalog.stage(batch, [...records, ...tombstones])
      await writers.write(batch)
      catalog.commit(staged)
      const created = records.map((record) => liveReplica(record, new DedupTable()))
      for (const replica of created) catalog.live.set(replica.replicaId, replica)
      return created
    })
  }

  remove(replica: LiveReplica): Promise<void> {
    const { engine, catalog, overlay, writers } = this.#parts
    const { replicaId, descriptor } = replica
    replica.sealed = true
    return writers.enqueue(async () => {
      await this.#parts.flush()
      const batch = engine.batch()
      await feedDeletes(batch, engine, dataSpan(descriptor))
      await feedDeletes(batch, engine, historySpan(descriptor))
      await feedDeletes(batch, engine, idempotencySpan(descriptor))
      batch.delete(dedupKey(replicaId))
      const staged = catalog.stage(batch, [{ kind: 'removed', replicaId }])
      await writers.write(batch)
      catalog.commit(staged)
      catalog.live.delete(replicaId)
      overlay.dropClean()
    })
  }

  /** A tombstone for the one, a record and the memory for the other. */
  succeed(replica: LiveReplica, { replicaId, descriptor }: Successor): Promise<ReplicaState> {
    const { engine, catalog, writers } = this.#parts
    assert(!replica.forsaken, 'a successor has everything that was applied')
    replica.sealed = true
    return writers.enqueue(async () => {
      await this.#parts.flush()
      const { appliedIndex, appliedTerm, dedupTable, descriptor: before } = replica
      assert(!catalog.knows(replicaId), 'a replica id is never used again')
      assert(before.start === descriptor.start && before.end === descriptor.end, 'a successor has the same span')
      assert(!replica.advanced, 'everything that was applied is flushed')
      const batch = engine.batch()
      const remembered = dedupTable.encode()
      batch.put(dedupKey(replicaId), remembered)
      batch.delete(dedupKey(replica.replicaId))
      const indexes = { replicaId, descriptor, appliedIndex, appliedTerm, dedupChecksum: dedupChecksum(remembered) }
      const record: LiveRecord = { kind: 'live', ...indexes }
      const staged = catalog.stage(batch, [{ kind: 'removed', replicaId: replica.replicaId }, record])
      await writers.write(batch)
      catalog.commit(staged)
      const successor = liveReplica(record, dedupTable)
      catalog.live.delete(replica.replicaId)
      catalog.live.set(replicaId, successor)
      return successor
    })
  }
}
