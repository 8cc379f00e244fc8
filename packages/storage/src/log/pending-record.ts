import type { Buffer } from 'node:buffer'
import { crc32 } from 'node:zlib'
import { assert, type LogIndex, type ReplicaId, type Term } from '@cordillera/base'
import { decodeEntry, type Entry, type HardState, matchesHeader } from '@cordillera/raft-core'
import type { EntryRun } from './entry-location-table.js'
import type { OnDiskGroupState } from './on-disk-group-state.js'
import {
  LogRecordKind,
  PAYLOAD_BYTES,
  RECORD_HEAD_BYTES,
  sliceEntries,
  writeIntegers,
  writeRecordHead,
} from './record.js'
import type { SegmentTable } from './segment-table.js'

/** The group that a record belongs to. */
export interface RecordOwner {
  readonly replicaId: ReplicaId
  readonly onDisk: OnDiskGroupState
  /** Records that are enqueued but not yet laid out. */
  pendingRecords: number
  /** The slice `[start, end)` has been copied into the batch that is written next. */
  onLaidOut(entries: readonly Entry[], start: number, end: number): void
  /** All records that were laid out are now durable. */
  onDurable(): void
}

/**
 * A record that waits for its batch. Laying it out updates the group's on-disk state, in log order.
 * Rewritten entries are checked again then, because an earlier record may have dropped them.
 */
export type PendingRecord =
  | {
      readonly kind: typeof LogRecordKind.entries
      readonly group: RecordOwner
      /** The slice `[start, end)` is contiguous and has one term. */
      readonly entries: readonly Entry[]
      readonly start: number
      readonly end: number
      readonly byteLength: number
    }
  | { readonly kind: typeof LogRecordKind.hardState; readonly group: RecordOwner; readonly hardState: HardState }
  | { readonly kind: typeof LogRecordKind.flushed; readonly group: RecordOwner; readonly index: LogIndex }
  | {
      readonly kind: typeof LogRecordKind.compaction | typeof LogRecordKind.reset
      readonly group: RecordOwner
      readonly index: LogIndex
      readonly term: Term
    }
  | {
      readonly kind: typeof LogRecordKind.removal | typeof LogRecordKind.creation | typeof LogRecordKind.rewrittenState
      readonly group: RecordOwner
    }
  | {
      readonly kind: typeof LogRecordKind.rewrittenEntries
      readonly group: RecordOwner
      readonly run: EntryRun
      readonly payload: Buffer
    }

/** An upper bound on the record's encoded size. */
export function pendingBytes(record: PendingRecord): number {
  switch (record.kind) {
    case LogRecordKind.entries:
      return RECORD_HEAD_BYTES + record.byteLength
    case LogRecordKind.rewrittenEntries:
      return RECORD_HEAD_BYTES + record.payload.length
    case LogRecordKind.hardState:
      return RECORD_HEAD_BYTES + PAYLOAD_BYTES.hardState
    case LogRecordKind.flushed:
      return RECORD_HEAD_BYTES + PAYLOAD_BYTES.index
    case LogRecordKind.compaction:
    case LogRecordKind.reset:
      return RECORD_HEAD_BYTES + PAYLOAD_BYTES.indexAndTerm
    case LogRecordKind.rewrittenState:
      return RECORD_HEAD_BYTES + PAYLOAD_BYTES.rewrittenState
    case LogRecordKind.removal:
    case LogRecordKind.creation:
      return RECORD_HEAD_BYTES
  }
}

/** The batch that records are laid out in. */
export interface BatchBuffer {
  readonly buffer: Buffer
  readonly sequence: number
  /** The batch's offset in its segment. */
  readonly position: number
  readonly segments: SegmentTable
  /** The next free byte in the buffer. */
  at: number
  /** The running checksum of the body up to `at`. */
  crc: number
  entries: number
}

/** Encodes the record and advances `layout.at`. */
export function layOut(record: PendingRecord, layout: BatchBuffer): void {
  assertFollowsDisk(record)
  record.group.pendingRecords--
  encodeAndApply(record, layout)
}

/**
 * Checks the record against the group's earlier records. Replay shares the on-disk state's methods,
 * but not these checks, because it also meets the records that follow lost ones.
 */
function assertFollowsDisk(record: PendingRecord): void {
  const { onDisk } = record.group
  if (record.kind === LogRecordKind.creation) assert(!onDisk.hasBase, 'a group has one creation record')
  // A damaged group may have lost its base. Its mark gives it a new one.
  else if (record.kind !== LogRecordKind.rewrittenState || !onDisk.damaged) {
    assert(onDisk.hasBase, 'a record lies between the creation and the removal of its group')
  }
  if (record.kind === LogRecordKind.entries) {
    const { index } = record.entries[record.start]!
    assert(index > onDisk.compactedIndex && index <= onDisk.lastIndex + 1, 'a record of entries continues the log')
  } else if (record.kind === LogRecordKind.compaction) {
    const { index, term } = record
    assert(
      index > onDisk.compactedIndex && onDisk.runs.termAt(index) === term,
      'a compaction names an entry of the log',
    )
  }
}

function encodeAndApply(record: PendingRecord, layout: BatchBuffer): void {
  const { group } = record
  const { onDisk } = group
  const { sequence, segments } = layout
  switch (record.kind) {
    case LogRecordKind.entries:
      layOutEntries(record, layout)
      return
    case LogRecordKind.rewrittenEntries:
      layOutRewrittenEntries(record, layout)
      return
    case LogRecordKind.hardState: {
      const { term, vote, commitIndex } = record.hardState
      layOutIntegers(layout, record.kind, group, term, vote, commitIndex)
      onDisk.setHardState(record.hardState, sequence, segments)
      return
    }
    case LogRecordKind.flushed:
      layOutIntegers(layout, record.kind, group, record.index)
      onDisk.setFlushed(record.index, sequence, segments)
      return
    case LogRecordKind.compaction:
      layOutIntegers(layout, record.kind, group, record.index, record.term)
      onDisk.compact(record.index, record.term, sequence, segments)
      return
    case LogRecordKind.reset:
      layOutIntegers(layout, record.kind, group, record.index, record.term)
      onDisk.reset(record.index, record.term, sequence, segments)
      return
    case LogRecordKind.rewrittenState:
      layOutState(record.kind, group, onDisk, layout)
      return
    case LogRecordKind.creation:
      layOutIntegers(layout, record.kind, group)
      onDisk.create(sequence, segments)
      return
    case LogRecordKind.removal:
      layOutIntegers(layout, record.kind, group)
      onDisk.release(segments)
  }
}

function layOutEntries(record: PendingRecord & { kind: typeof LogRecordKind.entries }, layout: BatchBuffer): void {
  const { group, entries, start, end } = record
  const { buffer, at } = layout
  let to = writeRecordHead(buffer, at, LogRecordKind.entries, record.byteLength, group.replicaId)
  for (let i = start; i < end; i++) {
    const { bytes } = entries[i]!
    buffer.set(bytes, to)
    to += bytes.length
  }
  assert(to - at === RECORD_HEAD_BYTES + record.byteLength, 'a record is as long as its head says')
  const first = entries[start]!
  const last = entries[end - 1]!
  assert(last.term === first.term, 'a record has entries of one term')
  // The checksum would bless bytes that their owner has reused since the append.
  assert(matchesHeader(last, buffer, to - last.bytes.length), 'an entry has not changed since it was appended')
  group.onDisk.addEntries(finishRun(layout, to, first.index, end - start, first.term), layout.segments)
  group.onLaidOut(entries, start, end)
  layout.entries += end - start
}

function layOutRewrittenEntries(
  record: PendingRecord & { kind: typeof LogRecordKind.rewrittenEntries },
  layout: BatchBuffer,
): void {
  const { onDisk } = record.group
  const last = record.run.from + record.run.count - 1
  const from = Math.max(record.run.from, onDisk.compactedIndex + 1)
  if (from > last) return
  const position = onDisk.runs.findRecord(from, record.run.sequence, record.run.offset)
  if (position < 0) return
  const current = onDisk.runs.at(position)
  const to = Math.min(last, current.from + current.count - 1)
  const payload = sliceEntries(record.payload, from, to)
  const first = decodeEntry(payload)
  assert(first.index === from && first.term === current.term, 'rewritten entries are those that the on-disk state has')
  const { buffer, at } = layout
  const body = writeRecordHead(buffer, at, LogRecordKind.rewrittenEntries, payload.length, record.group.replicaId)
  buffer.set(payload, body)
  const { lastIndex } = onDisk
  onDisk.rewriteEntries(finishRun(layout, body + payload.length, from, to - from + 1, current.term), layout.segments)
  assert(onDisk.lastIndex === lastIndex, 'rewriting neither extends nor truncates a log')
}

function layOutState(kind: LogRecordKind, group: RecordOwner, onDisk: OnDiskGroupState, layout: BatchBuffer): void {
  const state = onDisk.rewrittenState()
  const { term, vote, commitIndex } = state.hardState
  const { compactedIndex, compactedTerm, flushedIndex, lastIndex } = state
  const damaged = state.damaged ? 1 : 0
  const values = [term, vote, commitIndex, compactedIndex, compactedTerm, flushedIndex, lastIndex, damaged]
  layOutIntegers(layout, kind, group, ...values)
  onDisk.rewriteState(state, layout.sequence, layout.segments)
}

function layOutIntegers(
  layout: BatchBuffer,
  kind: LogRecordKind,
  group: RecordOwner,
  ...values: readonly number[]
): void {
  const { buffer, at } = layout
  const to = writeIntegers(buffer, writeRecordHead(buffer, at, kind, 8 * values.length, group.replicaId), values)
  layout.crc = crc32(buffer.subarray(at, to), layout.crc)
  layout.at = to
}

function finishRun(layout: BatchBuffer, to: number, from: LogIndex, count: number, term: Term): EntryRun {
  const { at, sequence } = layout
  const crcBefore = layout.crc
  layout.crc = crc32(layout.buffer.subarray(at, to), crcBefore)
  layout.at = to
  const offset = layout.position + at
  return { from, count, term, sequence, offset, byteLength: to - at, crcBefore, crcAfter: layout.crc }
}
