import { Buffer } from 'node:buffer'
import type { LogIndex, ReplicaId } from '@cordillera/base'
import { type Entry, EntryType, entryPayload, entryProtocol, isConfChange, sealEntry } from '@cordillera/raft-core'
import { decodeAdminCommand, isFrozenBy } from '@cordillera/ranges'
import type { ReplicaState } from '@cordillera/storage'

/**
 * Collects the unapplied entries of a damaged log, for replicas without peers. A standalone database
 * has all its writes in one Raft log, so one damaged entry must not cost all the later ones.
 */
export class SalvagedEntries {
  readonly #replicas: ReadonlyMap<ReplicaId, ReplicaState>
  readonly #found = new Map<ReplicaId, Map<LogIndex, Entry>>()

  constructor(replicas: ReadonlyMap<ReplicaId, ReplicaState>) {
    this.#replicas = replicas
  }

  /** Copies the entry. It replaces an earlier one with the same index. */
  add(replicaId: ReplicaId, entry: Entry): void {
    const replica = this.#replicas.get(replicaId)
    if (replica === undefined || entry.index <= replica.appliedIndex) return
    const found = this.#found.get(replicaId) ?? new Map()
    this.#found.set(replicaId, found.set(entry.index, { ...entry, bytes: Buffer.from(entry.bytes) }))
  }

  /** Whether the replica would fail at a merge, because the state database has lost its freeze. */
  hasBrokenMerge(replica: ReplicaState): boolean {
    return this.#inOrder(replica).some((entry) => this.#isBrokenMerge(replica, entry))
  }

  /**
   * Returns the entries that the replica can apply, renumbered to follow its applied index. Those
   * that move get a new term, because the same index and term must always mean the same entry. The
   * originals may still be on a learner, and a later repair may find them in this log.
   */
  take(replica: ReplicaState): Entry[] {
    const kept: Entry[] = []
    const found = this.#inOrder(replica)
    const newTerm = found.reduce((highest, { term }) => Math.max(highest, term), 0) + 1
    let lastTerm = replica.appliedTerm
    for (const entry of found) {
      const index = replica.appliedIndex + kept.length + 1
      // A change of members builds on the one before it, which may be among the lost entries.
      if (entry.index !== index && isConfChange(entry.type)) break
      const isReplaced = entry.term < lastTerm
      if (isReplaced || this.#isBrokenMerge(replica, entry)) continue
      lastTerm = entry.term
      const term = entry.index === index ? entry.term : newTerm
      kept.push(sealEntry(term, index, entry.type, entry.bytes, entryProtocol(entry)))
    }
    return kept
  }

  #inOrder({ replicaId }: ReplicaState): Entry[] {
    return [...(this.#found.get(replicaId)?.values() ?? [])].sort((a, b) => a.index - b.index)
  }

  #isBrokenMerge({ descriptor: { rangeId } }: ReplicaState, entry: Entry): boolean {
    const command = entry.type === EntryType.admin ? decodeAdminCommand(entryPayload(entry)) : undefined
    if (command?.kind !== 'merge') return false
    return ![...this.#replicas.values()].some(({ descriptor }) => isFrozenBy(descriptor, rangeId, command.attempt))
  }
}
