import { assert, type LogIndex, type RangeId, type Term } from '@cordillera/base'
import { type Descriptor, type EntryWrites, PlainWrites, type Span, spanContains } from '@cordillera/ranges'
import type { MemtableList } from '../memtable/memtable-list.js'
import { type LiveReplica, liveReplica, type NewReplica, newRecord, type ReplicaCatalog } from '../replica-catalog.js'

/** A value of `metadataChangesWritten` that forces the next flush to write the metadata. */
const UNWRITTEN = -1

export interface FlushContents {
  /** Replicas that have changed since the last flush. */
  readonly dirty: readonly LiveReplica[]
  /** Replicas that were merged away and need tombstones. */
  readonly absorbed: readonly LiveReplica[]
  /** A split or merge happened, so the flush must be a single atomic batch. */
  readonly hasMovedKeys: boolean
  /** Writes to these ranges must not be flushed. */
  readonly excluded: readonly RangeId[]
}

/** Applies entries to the replicas in memory, and tracks the changes for the next flush. */
export class DirtyReplicaTracker {
  hasDeletes = false
  readonly #catalog: ReplicaCatalog
  readonly #memtables: MemtableList
  #dirty: LiveReplica[] = []
  /** The dirty replicas that have held intents. The host asks for their size at every tick. */
  readonly #holders = new Set<LiveReplica>()
  #absorbed: LiveReplica[] = []
  #hasMovedKeys = false
  #excluded: LiveReplica[] = []

  constructor(catalog: ReplicaCatalog, memtables: MemtableList) {
    this.#catalog = catalog
    this.#memtables = memtables
  }

  get isEmpty(): boolean {
    return this.#dirty.length === 0 && this.#excluded.length === 0
  }

  /** See {@link FlushContents.hasMovedKeys}. */
  get hasMovedKeys(): boolean {
    return this.#hasMovedKeys
  }

  /** False if the next flush will neither write nor drop anything of the replica's range. */
  concerns(live: LiveReplica): boolean {
    return live.dirty || this.#excluded.includes(live)
  }

  /** The size of the intents and transaction records that the next flush would write. */
  get intentBytes(): number {
    let bytes = 0
    for (const { metadata } of this.#holders) bytes += metadata.transactions.bytes
    return bytes
  }

  take(): FlushContents {
    const absorbed = this.#absorbed
    const dirty = this.#dirty.filter((replica) => !absorbed.includes(replica) && !replica.excluded)
    const excluded = this.#excluded.map(({ descriptor }) => descriptor.rangeId)
    for (const replica of this.#dirty) replica.dirty = false
    const hasMovedKeys = this.#hasMovedKeys
    this.hasDeletes = false
    this.#dirty = []
    this.#holders.clear()
    this.#absorbed = []
    this.#hasMovedKeys = false
    this.#excluded = []
    assert(!hasMovedKeys || excluded.length === 0, 'a range that was split or merged is flushed with its neighbour')
    return { dirty, absorbed, hasMovedKeys, excluded }
  }

  exclude(live: LiveReplica): void {
    live.excluded = true
    this.#excluded.push(live)
  }

  apply(live: LiveReplica, index: LogIndex, term: Term, writes: EntryWrites, descriptor: Descriptor): void {
    assertNext(live, index, term)
    if (writes.length > 0) {
      this.#inspectWrites(live.descriptor, writes)
      this.#memtables.write(live.descriptor, writes, this.#catalog.safePoint)
    }
    const { start, end } = live.descriptor
    assert(descriptor.start === start && descriptor.end === end, 'only splits and merges change a span')
    this.#advance(live, index, term, descriptor)
  }

  split(live: LiveReplica, index: LogIndex, term: Term, left: Descriptor, right: NewReplica): LiveReplica {
    const { start, end } = live.descriptor
    const isWhole = left.start === start && left.end === right.descriptor.start && right.descriptor.end === end
    assert(isWhole && left.rangeId === live.descriptor.rangeId, 'the halves of a split cover the range exactly')
    const { replicaId, descriptor } = right
    assert(!this.#catalog.knows(replicaId), 'a replica id is never used again')
    assertNext(live, index, term)
    this.#advance(live, index, term, left)
    this.#hasMovedKeys = true
    const created = liveReplica(newRecord(right), live.metadata.copyWithin(descriptor))
    Object.assign(created, { flushedIndex: 0, flushedTenMinutesAgo: 0, metadataChangesWritten: UNWRITTEN })
    // Intents, transaction records and recorded spans follow their keys.
    if (!live.metadata.transactions.isEmpty || live.metadata.recording !== undefined) {
      live.metadata = live.metadata.copyWithin(left)
      live.metadataChangesWritten = UNWRITTEN
    }
    this.#catalog.live.set(replicaId, created)
    this.#markDirty(created)
    return created
  }

  merge(live: LiveReplica, index: LogIndex, term: Term, whole: Descriptor, right: LiveReplica): void {
    const { start, end, rangeId } = live.descriptor
    const isWhole = whole.start === start && end === right.descriptor.start && whole.end === right.descriptor.end
    assert(isWhole && whole.rangeId === rangeId, 'a merged range covers both neighbours exactly')
    assertNext(live, index, term)
    assert(!right.sealed, 'a replica that is being removed is not merged')
    right.sealed = true
    this.#catalog.live.delete(right.replicaId)
    this.#catalog.removed.add(right.replicaId)
    this.#absorbed.push(right)
    this.#hasMovedKeys = true
    live.metadata = live.metadata.unite(right.metadata)
    live.flushedTenMinutesAgo = Math.min(live.flushedTenMinutesAgo, right.flushedTenMinutesAgo)
    live.metadataChangesWritten = UNWRITTEN
    this.#advance(live, index, term, whole)
  }

  /** Asserts that the writes are in the span, and notes whether any is a delete. */
  #inspectWrites(span: Span, writes: EntryWrites): void {
    if (writes instanceof PlainWrites) {
      for (const { group } of writes.groups) this.#noteWrite(group.isWithin(span), group.hasDeletes)
    } else for (const { key, isDeletion } of writes) this.#noteWrite(spanContains(span, key), isDeletion)
  }

  #noteWrite(isWithinSpan: boolean, hasDeletes: boolean): void {
    assert(isWithinSpan, 'a replica writes within its span')
    if (hasDeletes) this.hasDeletes = true
  }

  #advance(live: LiveReplica, index: LogIndex, term: Term, descriptor: Descriptor): void {
    const { version, confVersion } = live.descriptor.epoch
    assert(descriptor.epoch.version >= version && descriptor.epoch.confVersion >= confVersion, 'epochs do not go back')
    live.descriptor = descriptor
    live.appliedIndex = index
    live.appliedTerm = term
    this.#markDirty(live)
  }

  #markDirty(live: LiveReplica): void {
    if (live.metadata.transactions.bytes > 0) this.#holders.add(live)
    if (live.dirty) return
    live.dirty = true
    this.#dirty.push(live)
  }
}

function assertNext(live: LiveReplica, index: LogIndex, term: Term): void {
  assert(!live.sealed, 'a replica that is being removed applies nothing')
  assert(index === live.appliedIndex + 1, 'entries are applied in order')
  assert(term >= live.appliedTerm, 'terms do not go back in a log')
}
