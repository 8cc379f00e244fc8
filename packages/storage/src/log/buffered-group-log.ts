import { assert, type LogIndex, type ReplicaId, type Term } from '@cordillera/base'
import type { Entry, HardState } from '@cordillera/raft-core'
import { CachedLogTail, type EntryCache, NOTHING_PINNED } from './entry-cache.js'
import type { GroupLog } from './group-log.js'
import type { OnDiskGroupState } from './on-disk-group-state.js'
import type { PendingRecord } from './pending-record.js'
import { ENTRIES_RECORD_BYTES_MAX, LogRecordKind } from './record.js'

/** The parts of the shared log that each of its groups uses. */
export interface LogServices {
  readonly cache: EntryCache
  readonly entryBytesMax: number
  assertWritable(): void
  enqueue(record: PendingRecord): void
  loadInto(group: BufferedGroupLog, from: LogIndex, to: LogIndex, bytesMax: number): Promise<void>
}

/**
 * One group's log as its replica sees it, including the changes that are not on disk yet.
 *
 * A change takes three steps:
 *
 * 1. It is *enqueued* as a record. The fields of this class show it at once.
 * 2. The record is *laid out* in a batch. That updates `onDisk`, which is what a restart finds.
 * 3. The batch becomes *durable*.
 *
 * The `tail` holds the newest entries in memory, and pins those that are not durable. So the
 * on-disk state is up to date for every index below the tail.
 */
export class BufferedGroupLog implements GroupLog {
  readonly replicaId: ReplicaId
  readonly onDisk: OnDiskGroupState
  readonly recoveredFlushedIndex: LogIndex
  hardState: HardState
  compactedIndex: LogIndex
  lastIndex: LogIndex
  /** Rises whenever entries are replaced or removed, so that a running load discards its result. */
  generation = 0
  isRemoved = false
  pendingRecords = 0
  readonly tail: CachedLogTail
  readonly #services: LogServices
  #compactedTerm: Term
  #isCreated: boolean
  #damaged: boolean
  /** The entries up to here are durable once the current batch is. */
  #laidOutThrough: LogIndex
  /** The highest index that was passed to {@link recordFlushed}, or recovered. */
  #reportedFlushedIndex: LogIndex

  constructor(
    replicaId: ReplicaId,
    onDisk: OnDiskGroupState,
    services: LogServices,
    { isCreated }: { isCreated: boolean },
  ) {
    this.replicaId = replicaId
    this.onDisk = onDisk
    this.#services = services
    this.#isCreated = isCreated
    this.recoveredFlushedIndex = onDisk.flushedIndex
    this.#reportedFlushedIndex = onDisk.flushedIndex
    this.compactedIndex = onDisk.compactedIndex
    this.#compactedTerm = onDisk.compactedTerm
    this.lastIndex = onDisk.lastIndex
    this.#laidOutThrough = onDisk.lastIndex
    this.#damaged = onDisk.damaged
    const { term, vote, commitIndex } = onDisk.hardState
    this.hardState = { term, vote, commitIndex: Math.max(this.compactedIndex, Math.min(commitIndex, this.lastIndex)) }
    this.tail = new CachedLogTail(this.lastIndex + 1)
  }

  get damaged(): boolean {
    return this.#damaged
  }

  /** Whether the group's creation record has been enqueued. */
  get isCreated(): boolean {
    return this.#isCreated
  }

  termAt(index: LogIndex): Term | undefined {
    if (index <= this.compactedIndex) return index === this.compactedIndex ? this.#compactedTerm : undefined
    if (index > this.lastIndex) return undefined
    return this.tail.tryGet(index)?.term ?? this.onDisk.runs.termAt(index)
  }

  entries(from: LogIndex, to: LogIndex, bytesMax: number): readonly Entry[] | undefined {
    if (from <= this.compactedIndex || from > this.lastIndex) return undefined
    const { cache } = this.#services
    // Older entries are in memory only if a load has put them into a window of the cache.
    const isInTail = this.tail.tryGet(from) !== undefined
    const window = isInTail ? undefined : cache.findWindow(this, from)
    if (!isInTail && !window) return undefined
    const found: Entry[] = []
    let bytes = 0
    for (let index = from; index <= to; index++) {
      const entry = window ? window.entries[index - window.from] : this.tail.tryGet(index)
      if (!entry) break
      bytes += entry.bytes.length
      if (bytes > bytesMax && found.length > 0) break
      found.push(entry)
    }
    return found
  }

  append(entries: readonly Entry[], hardState: HardState | undefined): void {
    this.#beginWrite()
    // A refused append changes nothing, so that it stops only its replica.
    if (hardState) this.#assertKeepsVote(hardState)
    this.#assertContinuesLog(entries)
    const first = entries[0]
    if (first && hardState && first.index <= Math.min(this.lastIndex, hardState.commitIndex)) {
      // A crash can fall between any two records. The old entries must be gone before the commit
      // index covers their places, or a restart would apply them.
      this.#enqueueAppend([first], { ...hardState, commitIndex: first.index - 1 })
      this.#enqueueAppend(entries.slice(1), hardState)
    } else this.#enqueueAppend(entries, hardState)
  }

  /** The hard state goes first, because an entry must not be durable before its term. */
  #enqueueAppend(entries: readonly Entry[], hardState: HardState | undefined): void {
    if (hardState) {
      this.hardState = hardState
      this.#services.enqueue({ kind: LogRecordKind.hardState, group: this, hardState })
    }
    const first = entries[0]
    if (!first) return
    if (first.index <= this.lastIndex) this.#truncateFrom(first.index)
    this.#enqueueEntries(entries)
    const { cache } = this.#services
    cache.count(this.tail.append(entries))
    cache.touch(this.tail)
    this.tail.pinnedFrom = Math.min(this.tail.pinnedFrom, first.index)
    this.lastIndex = first.index + entries.length - 1
  }

  compactTo(index: LogIndex): void {
    this.#beginWrite()
    if (index <= this.compactedIndex) return
    assert(index <= this.lastIndex, 'compaction stays within the log')
    const term = this.termAt(index)
    assert(term !== undefined, 'the term of an entry in the log is known')
    this.compactedIndex = index
    this.#compactedTerm = term
    this.#services.cache.count(-this.tail.dropThrough(index))
    if (this.tail.pinnedFrom <= index) this.tail.pinnedFrom = index + 1
    this.#services.enqueue({ kind: LogRecordKind.compaction, group: this, index, term })
  }

  retentionIndex(entriesMax: number, bytesMax: number): LogIndex {
    const byEntries = Math.max(this.compactedIndex, this.lastIndex - entriesMax)
    return Math.max(byEntries, Math.min(this.lastIndex, this.onDisk.runs.lastBefore(bytesMax)))
  }

  bytesAfter(index: LogIndex): number {
    return this.onDisk.runs.bytesAfter(index)
  }

  recordFlushed(index: LogIndex): void {
    this.#beginWrite()
    if (index <= this.#reportedFlushedIndex) return
    this.#reportedFlushedIndex = index
    this.#services.enqueue({ kind: LogRecordKind.flushed, group: this, index })
  }

  reset(index: LogIndex, term: Term): void {
    this.#beginWrite()
    assert(index >= this.compactedIndex && (index > 0 || term === 0), 'a reset does not precede the compacted index')
    this.generation++
    const { cache } = this.#services
    cache.dropWindows(this)
    cache.count(-this.tail.reset(index + 1))
    this.tail.pinnedFrom = NOTHING_PINNED
    this.compactedIndex = index
    this.lastIndex = index
    this.#laidOutThrough = index
    this.#compactedTerm = term
    this.#services.enqueue({ kind: LogRecordKind.reset, group: this, index, term })
  }

  markDamaged(): void {
    this.#beginWrite()
    this.onDamageFound()
  }

  load(from: LogIndex, to: LogIndex, bytesMax: number): Promise<void> {
    return this.#services.loadInto(this, from, to, bytesMax)
  }

  onLaidOut(entries: readonly Entry[], start: number, end: number): void {
    // A later append may have replaced some of these entries. Their successors are still pending.
    let last = end - 1
    while (last >= start && this.tail.tryGet(entries[last]!.index) !== entries[last]) last--
    if (last >= start) this.#laidOutThrough = entries[last]!.index
  }

  onDurable(): void {
    const { tail } = this
    tail.pinnedFrom = Math.max(tail.pinnedFrom, this.#laidOutThrough + 1)
    if (tail.pinnedFrom > this.lastIndex) tail.pinnedFrom = NOTHING_PINNED
    if (this.isRemoved) return
    assert(tail.firstIndex + tail.count === this.lastIndex + 1, 'the tail ends where the log does')
    if (this.pendingRecords === 0) this.#assertEqualsDisk()
    else assert(this.#isOnDisk(Math.min(tail.pinnedFrom - 1, this.lastIndex)), 'only durable entries may be evicted')
  }

  onDamageFound(): void {
    if (this.#damaged || this.isRemoved) return
    this.#damaged = true
    this.onDisk.damaged = true
    this.#services.enqueue({ kind: LogRecordKind.rewrittenState, group: this })
  }

  onRemoved(): void {
    const { cache } = this.#services
    this.isRemoved = true
    this.generation++
    cache.dropWindows(this)
    cache.count(-this.tail.reset(this.lastIndex + 1))
    cache.forget(this.tail)
  }

  /** Throws if the group cannot be written. Its first write also records its creation. */
  #beginWrite(): void {
    this.#services.assertWritable()
    assert(!this.isRemoved, 'a removed group is not written to')
    if (this.#isCreated) return
    this.#isCreated = true
    this.#services.enqueue({ kind: LogRecordKind.creation, group: this })
  }

  #assertKeepsVote({ term, vote }: HardState): void {
    const known = this.hardState
    assert(term >= known.term, 'the term never goes back')
    assert(term > known.term || known.vote === 0 || vote === known.vote, 'a vote stands for its whole term')
  }

  #assertContinuesLog(entries: readonly Entry[]): void {
    const first = entries[0]
    if (!first) return
    assert(first.index > this.compactedIndex, 'compacted entries are not replaced')
    assert(first.index <= this.lastIndex + 1, 'entries follow the log without a gap')
    const { entryBytesMax } = this.#services
    for (let i = 0; i < entries.length; i++) {
      const { index, bytes } = entries[i]!
      assert(index === first.index + i, 'entries are contiguous')
      assert(bytes.length <= entryBytesMax, 'an entry fits in a segment')
    }
  }

  /** With no record pending, a restart must find exactly what the group's replica sees now. */
  #assertEqualsDisk(): void {
    const { onDisk, hardState, lastIndex } = this
    assert(hardState.term === onDisk.hardState.term && hardState.vote === onDisk.hardState.vote, 'the vote is on disk')
    assert(
      this.compactedIndex === onDisk.compactedIndex && this.#compactedTerm === onDisk.compactedTerm,
      'the log on disk begins where the group does',
    )
    assert(lastIndex === onDisk.lastIndex && this.#isOnDisk(lastIndex), 'the log on disk ends where the group does')
    assert(this.#reportedFlushedIndex === onDisk.flushedIndex, 'the flushed index is on disk')
    assert(this.tail.pinnedFrom > lastIndex, 'durable entries are not pinned in memory')
  }

  #isOnDisk(index: LogIndex): boolean {
    if (index <= this.compactedIndex) return true
    const term = this.onDisk.runs.termAt(index)
    return term !== undefined && term === this.termAt(index)
  }

  #truncateFrom(index: LogIndex): void {
    const { cache } = this.#services
    this.generation++
    cache.dropWindows(this)
    cache.count(-this.tail.truncateFrom(index))
    this.#laidOutThrough = Math.min(this.#laidOutThrough, index - 1)
  }

  /** Starts a new record whenever the term changes or the record is full. */
  #enqueueEntries(entries: readonly Entry[]): void {
    const recordBytesMax = Math.min(ENTRIES_RECORD_BYTES_MAX, this.#services.entryBytesMax)
    let start = 0
    let byteLength = 0
    for (let i = 0; i < entries.length; i++) {
      const entry = entries[i]!
      const { length } = entry.bytes
      if (i > start && (entry.term !== entries[start]!.term || byteLength + length > recordBytesMax)) {
        this.#services.enqueue({ kind: LogRecordKind.entries, group: this, entries, start, end: i, byteLength })
        start = i
        byteLength = 0
      }
      byteLength += length
    }
    this.#services.enqueue({
      kind: LogRecordKind.entries,
      group: this,
      entries,
      start,
      end: entries.length,
      byteLength,
    })
  }
}
