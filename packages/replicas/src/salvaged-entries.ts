import { Buffer } from 'node:buffer'
import {
  ByteReader,
  type CurrentProtocol,
  type LogIndex,
  type RangeId,
  type ReplicaId,
  type Term,
  type Version,
} from '@cordillera/base'
import { ENTRY_HEADER_BYTES, type Entry, EntryType, entryPayload } from '@cordillera/raft-core'
import { type AdminCommand, decodeAdminCommand, isFrozenBy, readTimestamps, SYSTEM_RANGE_ID } from '@cordillera/ranges'
import type { MultiRaftLog, ReplicaState } from '@cordillera/storage'
import { isAlone, SPLIT_BASE } from './open-raft-group.js'
import { type FirstWrite, type LogTail, sealWrite, writtenIn } from './recovery-log.js'

/** Where the unapplied part of a replica's log begins. */
interface LogStart {
  readonly rangeId: RangeId
  readonly replicaId: ReplicaId
  readonly base: { readonly index: LogIndex; readonly term: Term }
  /** The timestamp of the range's last write up to there, or 0 if it is unknown. */
  readonly lastWrite: Version
}

/** The entries that a replica can still apply. `lastWrite` includes them. */
export interface SalvagedLog extends LogStart {
  readonly entries: readonly Entry[]
  /** The number of readable entries after them, without empty ones. */
  readonly dropped: number
  /** The replica would fail at the next entry, a merge whose freeze the state database has lost. */
  readonly endsAtMerge: boolean
  /** The next entry depends on a value that the state database cannot read. */
  readonly endsAtDamagedValue: boolean
}

/**
 * Collects the readable entries of a damaged log, for replicas without peers.
 *
 * A replica keeps its entries only up to the first one that is missing, like the point-in-time
 * recovery of RocksDB. A log also holds the writes that were refused when they were applied, and
 * after a gap those could succeed. Damage to entries that are already applied costs nothing.
 */
export class SalvagedEntries {
  readonly #replicas: ReadonlyMap<ReplicaId, ReplicaState>
  readonly #found = new Map<ReplicaId, Map<LogIndex, Entry>>()

  constructor(replicas: ReadonlyMap<ReplicaId, ReplicaState>) {
    this.#replicas = replicas
  }

  /** Copies the entry. It replaces an earlier one with the same index. */
  add(replicaId: ReplicaId, entry: Entry): void {
    if (entry.index <= (this.#replicas.get(replicaId)?.appliedIndex ?? 0)) return
    const found = this.#found.get(replicaId) ?? new Map()
    this.#found.set(replicaId, found.set(entry.index, { ...entry, bytes: Buffer.from(entry.bytes) }))
  }

  /**
   * The logs of the replicas that are alone, and of the right halves of the splits they keep. With
   * `isReplayable`, which sees each range's entries in order, a log also ends where that is false.
   */
  logs(isReplayable: (entry: Entry) => boolean = () => true): SalvagedLog[] {
    const starts = [...this.#replicas.values()].filter(isAlone).map(startOf)
    const logs: SalvagedLog[] = []
    for (const start of starts) logs.push(this.#salvage(start, isReplayable, (half) => starts.push(half)))
    return logs
  }

  count(replicaId: ReplicaId): number {
    return this.#found.get(replicaId)?.size ?? 0
  }

  /** All readable puts of a replica, kept or not, and the newest timestamp in any log. */
  tailOf(replicaId: ReplicaId): LogTail {
    const all = [...this.#found.values()].flatMap((found) => [...found.values()])
    const newest = all.reduce((most, entry) => Math.max(most, writtenIn([entry]).newest), 0)
    return { newest, puts: writtenIn(this.#inOrder(replicaId)).puts }
  }

  /** Replaces the group's log. The `added` write becomes its last entry. */
  rebuild(log: MultiRaftLog, salvaged: SalvagedLog, added?: { write: FirstWrite; protocol: CurrentProtocol }): void {
    const { replicaId, base, entries } = salvaged
    // Dropped entries stay on the disk for a while. A later repair knows them by their lower term.
    const formerTerm = Math.max(base.term, log.groups.get(replicaId)?.hardState.term ?? 0)
    const term = 1 + this.#inOrder(replicaId).reduce((highest, entry) => Math.max(highest, entry.term), formerTerm)
    log.removeGroup(replicaId)
    const group = log.createGroup(replicaId)
    group.append([], { term, vote: 0, commitIndex: base.index })
    group.reset(base.index, base.term)
    const last = added ? [sealWrite(term, base.index + entries.length + 1, added.write, added.protocol.current)] : []
    group.append([...entries, ...last], undefined)
  }

  #salvage(start: LogStart, isReplayable: (entry: Entry) => boolean, onSplit: (half: LogStart) => void): SalvagedLog {
    const { rangeId, replicaId, base } = start
    const found = this.#inOrder(replicaId)
    const entries: Entry[] = []
    let { lastWrite } = start
    let endsAtMerge = false
    let endsAtDamagedValue = false
    for (const entry of found) {
      const last = entries.at(-1) ?? base
      if (entry.index !== last.index + 1 || entry.term < last.term) break
      const command = entry.type === EntryType.admin ? decodeAdminCommand(entryPayload(entry)) : undefined
      endsAtMerge = this.#isBrokenMerge(rangeId, command)
      if (endsAtMerge) break
      // A repair of the state restores the counters of the system range by itself.
      endsAtDamagedValue = rangeId !== SYSTEM_RANGE_ID && !isReplayable(entry)
      if (endsAtDamagedValue) break
      entries.push(entry)
      lastWrite = timestampOf(entry) ?? lastWrite
      if (command?.kind !== 'split') continue
      // Only one of these ids is on this store, and the others have no log here.
      for (const id of command.replicaIds) {
        if (!this.#replicas.has(id)) onSplit({ rangeId: command.rangeId, replicaId: id, base: SPLIT_BASE, lastWrite })
      }
    }
    const { term } = entries.at(-1) ?? base
    // A start that was refused may have added the empty entry of its election.
    const dropped = found.slice(entries.length).filter((one) => one.term >= term && one.type !== EntryType.empty).length
    return { ...start, lastWrite, entries, dropped, endsAtMerge, endsAtDamagedValue }
  }

  #inOrder(replicaId: ReplicaId): Entry[] {
    return [...(this.#found.get(replicaId)?.values() ?? [])].sort((a, b) => a.index - b.index)
  }

  #isBrokenMerge(rangeId: RangeId, command: AdminCommand | undefined): boolean {
    if (command?.kind !== 'merge') return false
    return ![...this.#replicas.values()].some(({ descriptor }) => isFrozenBy(descriptor, rangeId, command.attempt))
  }
}

function startOf({ descriptor, replicaId, appliedIndex, appliedTerm, metadata }: ReplicaState): LogStart {
  const base = { index: appliedIndex, term: appliedTerm }
  return { rangeId: descriptor.rangeId, replicaId, base, lastWrite: metadata.dedupTable.newestUse }
}

function timestampOf({ type, bytes }: Entry): Version | undefined {
  return type === EntryType.command ? readTimestamps(new ByteReader(bytes, ENTRY_HEADER_BYTES)).timestamp : undefined
}
