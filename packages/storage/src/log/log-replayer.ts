import type { Buffer } from 'node:buffer'
import { crc32 } from 'node:zlib'
import type { LogIndex, ReplicaId } from '@cordillera/base'
import { decodeEntry, type Entry } from '@cordillera/raft-core'
import { type BatchSummary, bodySeed } from './batch-header.js'
import type { EntryRun } from './entry-location-table.js'
import { OnDiskGroupState } from './on-disk-group-state.js'
import {
  decodeRecords,
  type EntriesRecord,
  type LogRecord,
  LogRecordKind,
  RECORD_HEAD_BYTES,
  type RewrittenState,
} from './record.js'
import type { SegmentTable } from './segment-table.js'

/** Gets each intact entry, even one that the replay ignores. Its bytes are valid during the call. */
export type EntryObserver = (group: ReplicaId, entry: Entry) => void

/**
 * Rebuilds the groups' on-disk states from intact batches, and tracks damage.
 *
 * - Unattributed damage affects every group, unless its creation record comes later.
 * - After damage, a group's new entries are ignored until a reset or a damage mark.
 * - A group is also damaged if its log has a gap, or ends earlier than a rewritten state says.
 */
export class LogReplayer {
  readonly groupStates = new Map<ReplicaId, OnDiskGroupState>()
  readonly #segments: SegmentTable
  readonly #observer: EntryObserver | undefined
  readonly #progress = new Map<ReplicaId, Progress>()
  hasUnattributedDamage = false

  constructor(segments: SegmentTable, observer?: EntryObserver) {
    this.#segments = segments
    this.#observer = observer
  }

  /** Throws `CORRUPT`, without changing anything, if the body is malformed. */
  replayBatch(bytes: Buffer, at: number, summary: BatchSummary, number: number): void {
    const end = at + summary.byteLength
    const records = decodeRecords(bytes, at + summary.headerBytes, end)
    let crc = bodySeed(summary.sequence, number)
    let checked = at + summary.headerBytes
    for (const record of records) {
      if (!isEntriesRecord(record)) {
        this.#replay(record, summary.sequence)
        continue
      }
      const recordEnd = record.start + record.byteLength
      const crcBefore = crc32(bytes.subarray(checked, record.start), crc)
      crc = crc32(bytes.subarray(record.start, recordEnd), crcBefore)
      checked = recordEnd
      this.#replayEntries(record, {
        from: record.firstIndex,
        count: record.count,
        term: record.term,
        sequence: summary.sequence,
        offset: record.start,
        byteLength: record.byteLength,
        crcBefore,
        crcAfter: crc,
      })
      for (let next = record.start + RECORD_HEAD_BYTES; this.#observer && next < recordEnd;) {
        const entry = decodeEntry(bytes, next)
        next += entry.bytes.length
        this.#observer(record.group, entry)
      }
    }
  }

  /** Notes that these groups lost records. Undefined means that any group may have. */
  onDamage(groups: readonly ReplicaId[] | undefined): void {
    if (groups === undefined) this.hasUnattributedDamage = true
    for (const group of groups ?? this.groupStates.keys()) {
      this.#stateOf(group, false).damaged = true
      this.#progressOf(group).isFrozen = true
    }
  }

  /** Call once, after the last batch. */
  finish(): void {
    for (const [group, onDisk] of this.groupStates) {
      const { expectedLastIndex, hasBase } = this.#progressOf(group)
      const contiguousEnd = endOfContiguous(onDisk)
      if (!hasBase || contiguousEnd < onDisk.lastIndex || onDisk.lastIndex < expectedLastIndex) onDisk.damaged = true
      if (contiguousEnd < onDisk.lastIndex) onDisk.runs.truncateFrom(contiguousEnd + 1, this.#segments)
      onDisk.runs.dropThrough(onDisk.compactedIndex, this.#segments)
    }
  }

  #replay(record: Exclude<LogRecord, EntriesRecord>, sequence: number): void {
    const segments = this.#segments
    const { group } = record
    if (record.kind === LogRecordKind.removal) {
      this.groupStates.get(group)?.release(segments)
      this.groupStates.delete(group)
      this.#progress.delete(group)
      return
    }
    const onDisk = this.#stateOf(group, record.kind === LogRecordKind.creation)
    const progress = this.#progressOf(group)
    switch (record.kind) {
      case LogRecordKind.hardState:
        onDisk.setHardState(record.hardState, sequence, segments)
        return
      case LogRecordKind.flushed:
        onDisk.setFlushed(record.index, sequence, segments)
        return
      case LogRecordKind.compaction:
        onDisk.compact(record.index, record.term, sequence, segments)
        progress.hasBase = true
        return
      case LogRecordKind.reset:
        onDisk.reset(record.index, record.term, sequence, segments)
        progress.expectedLastIndex = 0
        progress.hasBase = true
        progress.isFrozen = false
        return
      case LogRecordKind.creation:
        onDisk.create(sequence, segments)
        progress.hasBase = true
        return
      case LogRecordKind.rewrittenState:
        this.#replayRewrittenState(onDisk, progress, record.state, sequence)
    }
  }

  #replayRewrittenState(onDisk: OnDiskGroupState, progress: Progress, state: RewrittenState, sequence: number): void {
    onDisk.rewriteState(state, sequence, this.#segments)
    progress.hasBase = true
    if (state.damaged) {
      onDisk.runs.truncateFrom(state.lastIndex + 1, this.#segments)
      progress.isFrozen = false
    } else {
      progress.expectedLastIndex = state.lastIndex
    }
  }

  #replayEntries(record: EntriesRecord, run: EntryRun): void {
    const onDisk = this.#stateOf(record.group, false)
    const progress = this.#progressOf(record.group)
    if (record.kind === LogRecordKind.rewrittenEntries) {
      onDisk.rewriteEntries(run, this.#segments)
    } else if (!progress.isFrozen) {
      onDisk.addEntries(run, this.#segments)
      progress.expectedLastIndex = 0
    }
  }

  #stateOf(group: ReplicaId, isCreation: boolean): OnDiskGroupState {
    let onDisk = this.groupStates.get(group)
    if (!onDisk) {
      onDisk = new OnDiskGroupState()
      onDisk.damaged = this.hasUnattributedDamage && !isCreation
      this.groupStates.set(group, onDisk)
    }
    return onDisk
  }

  #progressOf(group: ReplicaId): Progress {
    let progress = this.#progress.get(group)
    if (!progress) {
      progress = { hasBase: false, isFrozen: false, expectedLastIndex: 0 }
      this.#progress.set(group, progress)
    }
    return progress
  }
}

function isEntriesRecord(record: LogRecord): record is EntriesRecord {
  return record.kind === LogRecordKind.entries || record.kind === LogRecordKind.rewrittenEntries
}

interface Progress {
  /** A record said where the group's log begins. */
  hasBase: boolean
  /** Records were lost, so later entries are ignored. */
  isFrozen: boolean
  expectedLastIndex: LogIndex
}

function endOfContiguous(onDisk: OnDiskGroupState): LogIndex {
  let end = onDisk.compactedIndex
  for (let i = 0; i < onDisk.runs.count; i++) {
    const run = onDisk.runs.at(i)
    if (run.from > end + 1) break
    end = Math.max(end, run.from + run.count - 1)
  }
  return end
}
