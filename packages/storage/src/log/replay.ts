import type { Buffer } from 'node:buffer'
import { crc32 } from 'node:zlib'
import type { LogIndex, ReplicaId } from '@cordillera/base'
import { type BatchSummary, bodySeed } from './batch-header.js'
import { GroupImage } from './group-image.js'
import { type CarriedState, decodeRecords, type EntriesRecord, type LogRecord, RecordKind } from './record.js'
import type { Run } from './run-table.js'
import type { SegmentTable } from './segment-table.js'

/**
 * Rebuilds the group images from intact batches, and tracks damage.
 *
 * - Unattributed damage affects every group, unless its creation record comes later.
 * - After damage, a group's new entries are ignored until a reset or a damage mark.
 * - A group is also damaged if its log has a gap, or ends earlier than a carried state says.
 */
export class Replay {
  readonly images = new Map<ReplicaId, GroupImage>()
  readonly #segments: SegmentTable
  readonly #progress = new Map<ReplicaId, Progress>()
  hasUnattributedDamage = false

  constructor(segments: SegmentTable) {
    this.#segments = segments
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
    }
  }

  /** Notes that these groups lost records. Undefined means that any group may have. */
  onDamage(groups: readonly ReplicaId[] | undefined): void {
    if (groups === undefined) this.hasUnattributedDamage = true
    for (const group of groups ?? this.images.keys()) {
      this.#image(group, false).damaged = true
      this.#progressOf(group).isFrozen = true
    }
  }

  /** Call once, after the last batch. */
  finish(): void {
    for (const [group, image] of this.images) {
      const { expectedLastIndex, hasBase } = this.#progressOf(group)
      const contiguousEnd = endOfContiguous(image)
      if (!hasBase || contiguousEnd < image.lastIndex || image.lastIndex < expectedLastIndex) image.damaged = true
      if (contiguousEnd < image.lastIndex) image.runs.truncateFrom(contiguousEnd + 1, this.#segments)
      image.runs.dropThrough(image.compactedIndex, this.#segments)
    }
  }

  #replay(record: Exclude<LogRecord, EntriesRecord>, sequence: number): void {
    const segments = this.#segments
    const { group } = record
    if (record.kind === RecordKind.removal) {
      this.images.get(group)?.release(segments)
      this.images.delete(group)
      this.#progress.delete(group)
      return
    }
    const image = this.#image(group, record.kind === RecordKind.creation)
    const progress = this.#progressOf(group)
    switch (record.kind) {
      case RecordKind.hardState:
        image.setHardState(record.hardState, sequence, segments)
        return
      case RecordKind.flushed:
        image.setFlushed(record.index, sequence, segments)
        return
      case RecordKind.compaction:
        image.compact(record.index, record.term, sequence, segments)
        progress.hasBase = true
        return
      case RecordKind.reset:
        image.reset(record.index, record.term, sequence, segments)
        progress.expectedLastIndex = 0
        progress.hasBase = true
        progress.isFrozen = false
        return
      case RecordKind.creation:
        image.create(sequence, segments)
        progress.hasBase = true
        return
      case RecordKind.carriedState:
        this.#replayCarriedState(image, progress, record.state, sequence)
    }
  }

  #replayCarriedState(image: GroupImage, progress: Progress, state: CarriedState, sequence: number): void {
    image.carryState(state, sequence, this.#segments)
    progress.hasBase = true
    if (state.damaged) {
      image.runs.truncateFrom(state.lastIndex + 1, this.#segments)
      progress.isFrozen = false
    } else {
      progress.expectedLastIndex = state.lastIndex
    }
  }

  #replayEntries(record: EntriesRecord, run: Run): void {
    const image = this.#image(record.group, false)
    const progress = this.#progressOf(record.group)
    if (record.kind === RecordKind.carriedEntries) {
      image.carryEntries(run, this.#segments)
    } else if (!progress.isFrozen) {
      image.addEntries(run, this.#segments)
      progress.expectedLastIndex = 0
    }
  }

  #image(group: ReplicaId, isCreation: boolean): GroupImage {
    let image = this.images.get(group)
    if (!image) {
      image = new GroupImage()
      image.damaged = this.hasUnattributedDamage && !isCreation
      this.images.set(group, image)
    }
    return image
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
  return record.kind === RecordKind.entries || record.kind === RecordKind.carriedEntries
}

interface Progress {
  /** A record said where the group's log begins. */
  hasBase: boolean
  /** Records were lost, so later entries are ignored. */
  isFrozen: boolean
  expectedLastIndex: LogIndex
}

function endOfContiguous(image: GroupImage): LogIndex {
  let end = image.compactedIndex
  for (let i = 0; i < image.runs.count; i++) {
    const run = image.runs.at(i)
    if (run.from > end + 1) break
    end = Math.max(end, run.from + run.count - 1)
  }
  return end
}
