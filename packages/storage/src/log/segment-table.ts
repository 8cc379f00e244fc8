import { assert } from '@cordillera/base'
import type { DiskFile } from '../disk/disk.js'
import { writeSyncedSize } from './segment-format.js'

export interface Segment {
  readonly sequence: number
  readonly slot: number
  readonly file: DiskFile
  /** Bytes that have been zeroed or written. */
  allocatedBytes: number
  /** Live runs, hard states, flushed indexes and compaction points in this segment. */
  references: number
  /** Size of the live entry records. */
  liveBytes: number
  /** Running reads. They keep the file from being recycled or closed. */
  readers: number
  onIdle: (() => void) | undefined
  /** The file must not be recycled, because a write to a part of the bad page would fail. */
  hasBadSector: boolean
}

export function newSegment(sequence: number, slot: number, file: DiskFile, allocatedBytes: number): Segment {
  return {
    sequence,
    slot,
    file,
    allocatedBytes,
    references: 0,
    liveBytes: 0,
    readers: 0,
    onIdle: undefined,
    hasBadSector: false,
  }
}

/**
 * The log's segments, oldest first. Segments leave only from the front, so recovery never sees a
 * record without the later records that supersede it.
 */
export class SegmentTable {
  readonly #segments: Segment[] = []
  readonly #bySequence = new Map<number, Segment>()
  /** Even segments without a live record count as needed. */
  keepsAll = false

  get count(): number {
    return this.#segments.length
  }

  get active(): Segment {
    return this.#segments[this.#segments.length - 1]!
  }

  get allocatedBytes(): number {
    let bytes = 0
    for (const segment of this.#segments) bytes += segment.allocatedBytes
    return bytes
  }

  push(segment: Segment): void {
    assert(this.count === 0 || segment.sequence > this.active.sequence, 'segments are used in order')
    this.#segments.push(segment)
    this.#bySequence.set(segment.sequence, segment)
  }

  tryFind(sequence: number): Segment | undefined {
    return this.#bySequence.get(sequence)
  }

  find(sequence: number): Segment {
    const segment = this.#bySequence.get(sequence)
    assert(segment, 'a referenced segment is part of the log')
    return segment
  }

  retain(sequence: number, bytes: number): void {
    const segment = this.find(sequence)
    segment.references++
    segment.liveBytes += bytes
  }

  release(sequence: number, bytes: number): void {
    const segment = this.find(sequence)
    segment.references--
    segment.liveBytes -= bytes
    assert(segment.references >= 0 && segment.liveBytes >= 0, 'a segment is released as often as it is retained')
  }

  /** The oldest segment that recovery needs. */
  get headSequence(): number {
    for (const segment of this.#segments) if (segment.references > 0 || this.keepsAll) return segment.sequence
    return this.active.sequence
  }

  takeBefore(headSequence: number): Segment[] {
    let count = 0
    while (count < this.#segments.length - 1 && this.#segments[count]!.sequence < headSequence) count++
    const taken = this.#segments.splice(0, count)
    for (const segment of taken) {
      assert(segment.references === 0, 'a referenced segment is never recycled')
      this.#bySequence.delete(segment.sequence)
    }
    return taken
  }

  [Symbol.iterator](): Iterator<Segment> {
    return this.#segments[Symbol.iterator]()
  }
}

/** Frees the space after `bytes`, where the segment must have no batch. */
export async function truncateSegment(segment: Segment, bytes: number): Promise<Segment> {
  segment.allocatedBytes = Math.min(segment.allocatedBytes, bytes)
  await writeSyncedSize(segment.file, segment.allocatedBytes)
  await segment.file.truncate(segment.allocatedBytes)
  await segment.file.sync()
  return segment
}

/** Closes the file once its reads are done. */
export async function closeWhenIdle(segment: Segment): Promise<void> {
  if (segment.readers > 0) {
    await new Promise<void>((resolve) => {
      segment.onIdle = resolve
    })
  }
  await segment.file.close()
}
