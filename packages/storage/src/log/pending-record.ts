import type { Buffer } from 'node:buffer'
import { crc32 } from 'node:zlib'
import { assert, type LogIndex, type ReplicaId, type Term } from '@cordillera/base'
import { decodeEntry, type Entry, type HardState, matchesHeader } from '@cordillera/raft-core'
import type { GroupImage } from './group-image.js'
import { PAYLOAD_BYTES, RECORD_HEAD_BYTES, RecordKind, sliceEntries, writeIntegers, writeRecordHead } from './record.js'
import type { Run } from './run-table.js'
import type { SegmentTable } from './segment-table.js'

/** The group that a record belongs to. */
export interface RecordOwner {
  readonly replicaId: ReplicaId
  readonly image: GroupImage
  /** Records that are enqueued but not yet laid out. */
  pendingRecords: number
  /** The slice `[start, end)` has been copied into the batch that is written next. */
  onLaidOut(entries: readonly Entry[], start: number, end: number): void
  /** All records that were laid out are now durable. */
  onDurable(): void
}

/**
 * A record that waits for its batch. Laying it out updates the group's image, in log order. Carried
 * entries are checked again then, because an earlier record may have dropped them.
 */
export type PendingRecord =
  | {
      readonly kind: typeof RecordKind.entries
      readonly group: RecordOwner
      /** The slice `[start, end)` is contiguous and has one term. */
      readonly entries: readonly Entry[]
      readonly start: number
      readonly end: number
      readonly byteLength: number
    }
  | { readonly kind: typeof RecordKind.hardState; readonly group: RecordOwner; readonly hardState: HardState }
  | { readonly kind: typeof RecordKind.flushed; readonly group: RecordOwner; readonly index: LogIndex }
  | {
      readonly kind: typeof RecordKind.compaction | typeof RecordKind.reset
      readonly group: RecordOwner
      readonly index: LogIndex
      readonly term: Term
    }
  | {
      readonly kind: typeof RecordKind.removal | typeof RecordKind.creation | typeof RecordKind.carriedState
      readonly group: RecordOwner
    }
  | {
      readonly kind: typeof RecordKind.carriedEntries
      readonly group: RecordOwner
      readonly run: Run
      readonly payload: Buffer
    }

/** An upper bound on the record's encoded size. */
export function pendingBytes(record: PendingRecord): number {
  switch (record.kind) {
    case RecordKind.entries:
      return RECORD_HEAD_BYTES + record.byteLength
    case RecordKind.carriedEntries:
      return RECORD_HEAD_BYTES + record.payload.length
    case RecordKind.hardState:
      return RECORD_HEAD_BYTES + PAYLOAD_BYTES.hardState
    case RecordKind.flushed:
      return RECORD_HEAD_BYTES + PAYLOAD_BYTES.index
    case RecordKind.compaction:
    case RecordKind.reset:
      return RECORD_HEAD_BYTES + PAYLOAD_BYTES.indexAndTerm
    case RecordKind.carriedState:
      return RECORD_HEAD_BYTES + PAYLOAD_BYTES.carriedState
    case RecordKind.removal:
    case RecordKind.creation:
      return RECORD_HEAD_BYTES
  }
}

/** The batch that records are laid out in. */
export interface Layout {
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
export function layOut(record: PendingRecord, layout: Layout): void {
  assertFollowsImage(record)
  record.group.pendingRecords--
  encodeAndApply(record, layout)
}

/**
 * Checks the record against the group's earlier records. Replay shares the image's methods, but not
 * these checks, because it also meets the records that follow lost ones.
 */
function assertFollowsImage(record: PendingRecord): void {
  const { image } = record.group
  if (record.kind === RecordKind.creation) assert(!image.hasBase, 'a group has one creation record')
  // A damaged group may have lost its base. Its mark gives it a new one.
  else if (record.kind !== RecordKind.carriedState || !image.damaged) {
    assert(image.hasBase, 'a record lies between the creation and the removal of its group')
  }
  if (record.kind === RecordKind.entries) {
    const { index } = record.entries[record.start]!
    assert(index > image.compactedIndex && index <= image.lastIndex + 1, 'a record of entries continues the log')
  } else if (record.kind === RecordKind.compaction) {
    const { index, term } = record
    assert(index > image.compactedIndex && image.runs.termAt(index) === term, 'a compaction names an entry of the log')
  }
}

function encodeAndApply(record: PendingRecord, layout: Layout): void {
  const { group } = record
  const { image } = group
  const { sequence, segments } = layout
  switch (record.kind) {
    case RecordKind.entries:
      layOutEntries(record, layout)
      return
    case RecordKind.carriedEntries:
      layOutCarriedEntries(record, layout)
      return
    case RecordKind.hardState: {
      const { term, vote, commitIndex } = record.hardState
      layOutIntegers(layout, record.kind, group, term, vote, commitIndex)
      image.setHardState(record.hardState, sequence, segments)
      return
    }
    case RecordKind.flushed:
      layOutIntegers(layout, record.kind, group, record.index)
      image.setFlushed(record.index, sequence, segments)
      return
    case RecordKind.compaction:
      layOutIntegers(layout, record.kind, group, record.index, record.term)
      image.compact(record.index, record.term, sequence, segments)
      return
    case RecordKind.reset:
      layOutIntegers(layout, record.kind, group, record.index, record.term)
      image.reset(record.index, record.term, sequence, segments)
      return
    case RecordKind.carriedState:
      layOutState(record.kind, group, image, layout)
      return
    case RecordKind.creation:
      layOutIntegers(layout, record.kind, group)
      image.create(sequence, segments)
      return
    case RecordKind.removal:
      layOutIntegers(layout, record.kind, group)
      image.release(segments)
  }
}

function layOutEntries(record: PendingRecord & { kind: typeof RecordKind.entries }, layout: Layout): void {
  const { group, entries, start, end } = record
  const { buffer, at } = layout
  let to = writeRecordHead(buffer, at, RecordKind.entries, record.byteLength, group.replicaId)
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
  group.image.addEntries(finishRun(layout, to, first.index, end - start, first.term), layout.segments)
  group.onLaidOut(entries, start, end)
  layout.entries += end - start
}

function layOutCarriedEntries(
  record: PendingRecord & { kind: typeof RecordKind.carriedEntries },
  layout: Layout,
): void {
  const { image } = record.group
  const last = record.run.from + record.run.count - 1
  const from = Math.max(record.run.from, image.compactedIndex + 1)
  if (from > last) return
  const position = image.runs.findRecord(from, record.run.sequence, record.run.offset)
  if (position < 0) return
  const current = image.runs.at(position)
  const to = Math.min(last, current.from + current.count - 1)
  const payload = sliceEntries(record.payload, from, to)
  const first = decodeEntry(payload)
  assert(first.index === from && first.term === current.term, 'carried entries are those that the image has')
  const { buffer, at } = layout
  const body = writeRecordHead(buffer, at, RecordKind.carriedEntries, payload.length, record.group.replicaId)
  buffer.set(payload, body)
  const { lastIndex } = image
  image.carryEntries(finishRun(layout, body + payload.length, from, to - from + 1, current.term), layout.segments)
  assert(image.lastIndex === lastIndex, 'carrying neither extends nor truncates a log')
}

function layOutState(kind: RecordKind, group: RecordOwner, image: GroupImage, layout: Layout): void {
  const state = image.carriedState()
  const { term, vote, commitIndex } = state.hardState
  const { compactedIndex, compactedTerm, flushedIndex, lastIndex } = state
  const damaged = state.damaged ? 1 : 0
  const values = [term, vote, commitIndex, compactedIndex, compactedTerm, flushedIndex, lastIndex, damaged]
  layOutIntegers(layout, kind, group, ...values)
  image.carryState(state, layout.sequence, layout.segments)
}

function layOutIntegers(layout: Layout, kind: RecordKind, group: RecordOwner, ...values: readonly number[]): void {
  const { buffer, at } = layout
  const to = writeIntegers(buffer, writeRecordHead(buffer, at, kind, 8 * values.length, group.replicaId), values)
  layout.crc = crc32(buffer.subarray(at, to), layout.crc)
  layout.at = to
}

function finishRun(layout: Layout, to: number, from: LogIndex, count: number, term: Term): Run {
  const { at, sequence } = layout
  const crcBefore = layout.crc
  layout.crc = crc32(layout.buffer.subarray(at, to), crcBefore)
  layout.at = to
  const offset = layout.position + at
  return { from, count, term, sequence, offset, byteLength: to - at, crcBefore, crcAfter: layout.crc }
}
