import type { LogIndex, ReplicaId } from '@cordillera/base'
import { type Entry, EntryType, entryPayload } from '@cordillera/raft-core'
import { decodeReplicaChanges, type ReplicaChange } from '@cordillera/ranges'

/** Finds peers in the readable entries of a log, for a repair that cannot trust any descriptor. */
export class AddedMembers {
  readonly #found = new Map<ReplicaId, Map<LogIndex, readonly ReplicaChange[]>>()

  add(replicaId: ReplicaId, entry: Entry): void {
    if (entry.type !== EntryType.change) return
    const found = this.#found.get(replicaId) ?? new Map()
    this.#found.set(replicaId, found.set(entry.index, decodeReplicaChanges(entryPayload(entry))))
  }

  /** The members that this replica's log adds or promotes, and never removes. */
  of(replicaId: ReplicaId): ReplicaChange[] {
    const changes = [...(this.#found.get(replicaId)?.values() ?? [])].flat()
    const removed = new Set(changes.filter(({ kind }) => kind === 'remove').map((change) => change.replicaId))
    return changes.filter((change) => !removed.has(change.replicaId))
  }
}
