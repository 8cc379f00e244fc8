import { Buffer } from 'node:buffer'
import { crc32 } from 'node:zlib'
import { assert, type Clock, CordilleraError, entrySlab, type LogIndex } from '@cordillera/base'
import { decodeEntry, type Entry } from '@cordillera/raft-core'
import { readAroundBadSectors } from '../disk/bad-sectors.js'
import type { BufferedGroupLog } from './buffered-group-log.js'
import { cachedBytes, type EntryCache } from './entry-cache.js'
import type { EntryRun } from './entry-location-table.js'
import { RECORD_HEAD_BYTES } from './record.js'
import type { SegmentTable } from './segment-table.js'

export interface GroupRun {
  readonly group: BufferedGroupLog
  readonly run: EntryRun
}

export interface LogWrites {
  isWritten(run: EntryRun): boolean
  flush(): Promise<void>
}

/**
 * Records are fetched in one read if it stays within these limits. One read then serves a whole
 * append of the default size.
 */
const READ_BYTES_MAX = 1024 * 1024
/**
 * Runs this close share one read. Reading a few pages in vain is cheaper than a second call to the
 * thread pool.
 */
const READ_GAP_BYTES_MAX = 32 * 1024

/**
 * Reads entries back from disk. Each record is verified against its batch's running checksum, so
 * damaged bytes never reach a peer or the state database.
 */
export class EntryLoader {
  readonly #segments: SegmentTable
  readonly #cache: EntryCache
  readonly #clock: Clock
  readonly #writes: LogWrites
  loads = 0
  /** While this is set, no load begins. */
  #delay: Promise<void> | undefined

  constructor(segments: SegmentTable, cache: EntryCache, clock: Clock, writes: LogWrites) {
    this.#segments = segments
    this.#cache = cache
    this.#clock = clock
    this.#writes = writes
  }

  /** See `MultiRaftLog.delayLoads`. */
  delayUntil(event: Promise<unknown>): void {
    const end = (): void => {
      if (this.#delay === delay) this.#delay = undefined
    }
    const delay = event.then(end, end)
    this.#delay = delay
  }

  /** See `GroupLog.load`. */
  async load(group: BufferedGroupLog, from: LogIndex, to: LogIndex, bytesMax: number): Promise<void> {
    await this.#cache.reserve(bytesMax)
    let reserved = bytesMax
    try {
      while (this.#delay !== undefined) await this.#delay
      // Rewritten entries point to their new location before its batch is on disk.
      const isBeingWritten = selectRuns(group, from, to, bytesMax).some(({ run }) => !this.#writes.isWritten(run))
      if (isBeingWritten) await this.#writes.flush()
      const { generation } = group
      const last = Math.min(to, group.lastIndex, group.tail.firstIndex - 1)
      if (from <= group.compactedIndex || from > last || this.#cache.findWindow(group, from)) return
      assert(group.isRemoved || group.onDisk.runs.find(from) >= 0, 'an entry that has left memory is on disk')
      const entries = await this.#read(selectRuns(group, from, last, bytesMax), from, last, bytesMax)
      if (group.generation !== generation || entries.length === 0) return
      const bytes = cachedBytes(entries, 0)
      this.loads++
      this.#cache.adjustReserved(bytes - reserved)
      reserved = bytes
      this.#cache.addWindow({ owner: group, from, entries, bytes })
    } finally {
      const release = (): void => this.#cache.release(reserved)
      this.#clock.defer(() => this.#clock.defer(release))
    }
  }

  /**
   * Reads neighbouring records (see {@link neighboursEnd}). A bad record yields an error and marks
   * its group as damaged. Returns nothing if the segment has left the log. Throws the disk's error
   * unless it is a bad sector, because a lack of memory or a stale handle proves no damage.
   */
  async readRecords(groupRuns: readonly GroupRun[]): Promise<(Buffer | CordilleraError)[]> {
    const first = groupRuns[0]!.run
    const last = groupRuns[groupRuns.length - 1]!.run
    const segment = this.#segments.tryFind(first.sequence)
    if (!segment) return []
    const bytes = Buffer.allocUnsafeSlow(last.offset + last.byteLength - first.offset)
    segment.readers++
    try {
      const { length, badPages } = await readAroundBadSectors(segment.file, bytes, first.offset)
      segment.hasBadSector ||= badPages.length > 0
      return groupRuns.map((groupRun) => {
        const start = groupRun.run.offset - first.offset
        const record = bytes.subarray(start, start + groupRun.run.byteLength)
        const isRead = start + record.length <= length
        return isRead && crc32(record, groupRun.run.crcBefore) === groupRun.run.crcAfter
          ? record
          : damageAt(groupRun, badPages.length > 0 ? new Error('the disk cannot read a sector (EIO)') : undefined)
      })
    } finally {
      if (--segment.readers === 0) segment.onIdle?.()
    }
  }

  async #read(groupRuns: readonly GroupRun[], from: LogIndex, to: LogIndex, bytesMax: number): Promise<Entry[]> {
    const entries: Entry[] = []
    let bytes = 0
    for (let start = 0; start < groupRuns.length;) {
      const end = neighboursEnd(groupRuns, start)
      const records = await this.readRecords(groupRuns.slice(start, end))
      if (records.length === 0) return entries
      for (let i = 0; i < records.length; i++) {
        const { run } = groupRuns[start + i]!
        const record = records[i]!
        if (record instanceof CordilleraError) throw record
        for (let at = RECORD_HEAD_BYTES; at < record.length;) {
          const entry = decodeEntry(record, at)
          at += entry.bytes.length
          if (entry.index < from || entry.index < run.from) continue
          if (entry.index > to || entry.index >= run.from + run.count) break
          // The record has passed its checksum, so only a wrong run can break this.
          assert(entry.index === from + entries.length && entry.term === run.term, 'a run describes its record')
          bytes += entry.bytes.length
          if (bytes > bytesMax && entries.length > 0) return entries
          // The cache counts only the entries, but a read also covers those of other groups.
          entries.push(decodeEntry(entrySlab.unpin(entry.bytes)))
        }
      }
      start = end
    }
    return entries
  }
}

/** The runs from `from` to `to` until their bytes pass `bytesMax`. */
function selectRuns(group: BufferedGroupLog, from: LogIndex, to: LogIndex, bytesMax: number): GroupRun[] {
  const { runs } = group.onDisk
  const selected: GroupRun[] = []
  let bytes = 0
  for (let position = runs.find(from); position >= 0 && position < runs.count && bytes < bytesMax; position++) {
    const run = runs.at(position)
    if (run.from > to) break
    selected.push({ group, run })
    bytes += run.byteLength
  }
  return selected
}

/** The exclusive end of the runs that can be read together with the one at `start`. */
export function neighboursEnd(groupRuns: readonly GroupRun[], start: number): number {
  const first = groupRuns[start]!.run
  let end = start + 1
  for (; end < groupRuns.length; end++) {
    const before = groupRuns[end - 1]!.run
    const { run } = groupRuns[end]!
    const gap = run.offset - (before.offset + before.byteLength)
    if (run.sequence !== first.sequence || gap < 0 || gap > READ_GAP_BYTES_MAX) break
    if (run.offset + run.byteLength - first.offset > READ_BYTES_MAX) break
  }
  return end
}

function damageAt({ group, run }: GroupRun, cause: unknown): CordilleraError {
  group.onDamageFound()
  return new CordilleraError('LOG_DAMAGED', {
    detail: `entries of replica ${group.replicaId} cannot be read back from the log`,
    details: { replicaId: group.replicaId, index: run.from, segment: run.sequence, offset: run.offset },
    cause,
  })
}
