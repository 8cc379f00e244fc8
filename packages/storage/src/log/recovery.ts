import { Buffer } from 'node:buffer'
import { assert, CordilleraError, hasCode, type Logger, type ReplicaId } from '@cordillera/base'
import { PAGE_BYTES } from '../disk/bad-sectors.js'
import { type Disk, SECTOR_BYTES } from '../disk/disk.js'
import { auditGroupStates } from './audit.js'
import { BatchKind, type BatchSummary, tryReadBatchHeader } from './batch-header.js'
import { type EntryObserver, LogReplayer } from './log-replayer.js'
import type { OnDiskGroupState } from './on-disk-group-state.js'
import { openSegmentFiles, type SegmentFile, SegmentReader } from './segment-files.js'
import { SEGMENT_HEADER_BYTES, segmentName, writeSyncedSize } from './segment-format.js'
import { newSegment, SegmentTable } from './segment-table.js'
import { finishRenewal, renewTail } from './segment-tail.js'
import { earlyHeadersEnd, type WalkEnd, type WalkStep, walkSegment } from './segment-walk.js'

export interface RecoveredLog {
  readonly segments: SegmentTable
  readonly groupStates: ReadonlyMap<ReplicaId, OnDiskGroupState>
  /** Write offset in the newest segment. Undefined if `nextSequence` must be created first. */
  readonly position: number | undefined
  readonly nextSequence: number
  readonly nextNumber: number
  readonly previous: BatchSummary | undefined
  readonly hasUnattributedDamage: boolean
  /** Files that are not part of the log. */
  readonly spares: readonly SegmentFile[]
}

export interface RecoveryOptions {
  readonly disk: Disk
  readonly logger: Logger
  /** Shows a repair the entries that follow damage. Called only while the log opens. */
  readonly entryObserver?: EntryObserver
  /** Lets a repair open a used log without any readable batch, as an empty one. Default: false. */
  readonly acceptsLoss?: boolean
}

/**
 * Finds the log's segments and replays them, following the rules of decision 0016.
 *
 * The newest batch names the oldest segment to read. All other files are spares. A bad batch is a
 * torn write unless a later one proves that it was durable. A missing segment is unattributed damage.
 *
 * Recovery writes only to the tail of the log, to make what it has found there durable. It also
 * frees all blocks whose first sync may have failed (decision 0023).
 */
export async function recover(options: RecoveryOptions): Promise<RecoveredLog> {
  await finishRenewal(options.disk)
  const recovered = await replaySegments(options)
  const spares: SegmentFile[] = []
  for (const spare of recovered.spares) {
    if (spare.syncedBytes < spare.bytes) await spare.file.truncate(spare.syncedBytes)
    spares.push({ ...spare, bytes: spare.syncedBytes })
  }
  return { ...recovered, spares }
}

async function replaySegments(options: RecoveryOptions): Promise<RecoveredLog> {
  const { disk, logger, entryObserver, acceptsLoss = false } = options
  const reader = new SegmentReader()
  const files = await openSegmentFiles(disk, reader)
  const bySequence = await filesBySequence(files, reader)
  const used = [...bySequence].filter(([, file]) => !file.hasUnusedMark)
  let newest = await findNewest(used, reader)
  // A lost write can leave the mark in a used segment. Then the previous one has ended, or is gone.
  if (!newest || newest.lastSequence !== newest.file.sequence) newest = await findNewest([...bySequence], reader)
  if (!newest) return emptyLog(files, { acceptsLoss })
  const { headSequence, lastSequence } = newest
  const inLog = new Map([...bySequence].filter(([sequence]) => sequence >= headSequence && sequence <= lastSequence))
  const spares = files.filter((file) => inLog.get(file.sequence ?? 0) !== file)
  const reading = new LogRecovery(disk, inLog, newest, logger, entryObserver)
  for (let sequence = headSequence; sequence <= lastSequence; sequence++) await reading.read(sequence)
  return reading.finish(lastSequence, spares)
}

function emptyLog(files: readonly SegmentFile[], { acceptsLoss }: { readonly acceptsLoss: boolean }): RecoveredLog {
  const hasBadSector = files.some(({ badPages }) => badPages.size > 0)
  // Such a disk may come back, so its files must not be taken for spares.
  if (hasBadSector && files.every(({ badPages, bytes }) => badPages.size * PAGE_BYTES >= bytes)) {
    throw new CordilleraError('DISK_FAILED', { detail: 'the disk cannot read any part of the Raft log (EIO)' })
  }
  const lastSequence = files.reduce((highest, { sequence }) => Math.max(highest, sequence ?? 0), 0)
  const wasUsed = lastSequence > 2
  if (wasUsed && !acceptsLoss) {
    throw new CordilleraError('LOG_DAMAGED', {
      detail:
        `the Raft log is lost: none of its ${files.length} segments has a readable batch. If other nodes have ` +
        'the data, decommission this one; otherwise see docs/damaged-data.md',
    })
  }
  return {
    segments: new SegmentTable(),
    groupStates: new Map(),
    position: undefined,
    // The files may hold stale batches, which would count again in a segment with their number.
    nextSequence: wasUsed ? lastSequence + 1 : 1,
    nextNumber: 1,
    previous: undefined,
    hasUnattributedDamage: hasBadSector,
    spares: files,
  }
}

interface Newest {
  readonly file: SegmentFile
  /** Kept for the replay, which would otherwise read the file again. */
  readonly bytes: Buffer
  readonly headSequence: number
  readonly lastSequence: number
}

async function findNewest(files: [number, SegmentFile][], reader: SegmentReader): Promise<Newest | undefined> {
  for (const [sequence, file] of files.sort(([a], [b]) => b - a)) {
    const bytes = await reader.read(file)
    const walk = walkSegment(bytes, sequence, undefined)
    let headSequence: number | undefined
    let step = walk.next()
    for (; !step.done; step = walk.next()) headSequence = step.value.headSequence ?? headSequence
    if (headSequence === undefined) continue
    return { file, bytes, headSequence, lastSequence: step.value.isEnded ? sequence + 1 : sequence }
  }
  return undefined
}

/**
 * Several files can have the same header, because a crash turns a prepared segment into a spare. At
 * most one of them has batches.
 */
async function filesBySequence(
  files: readonly SegmentFile[],
  reader: SegmentReader,
): Promise<Map<number, SegmentFile>> {
  const bySequence = new Map<number, SegmentFile>()
  for (const file of files) {
    const { sequence } = file
    if (sequence === undefined) continue
    const isTaken = bySequence.has(sequence)
    if (!isTaken || !walkSegment(await reader.read(file), sequence, undefined).next().done) {
      bySequence.set(sequence, file)
    }
  }
  return bySequence
}

class LogRecovery {
  readonly #disk: Disk
  readonly #files: ReadonlyMap<number, SegmentFile>
  readonly #segments = new SegmentTable()
  readonly #replay: LogReplayer
  readonly #reader = new SegmentReader()
  readonly #newest: Newest
  readonly #logger: Logger
  #end: WalkEnd = { at: SEGMENT_HEADER_BYTES, nextNumber: undefined, isEnded: true }
  #last: { file: SegmentFile; step: WalkStep } | undefined
  /** In the file of `#last`, no batch from this offset on is known to be durable. */
  #unprovenAt = SEGMENT_HEADER_BYTES

  constructor(
    disk: Disk,
    files: ReadonlyMap<number, SegmentFile>,
    newest: Newest,
    logger: Logger,
    observer?: EntryObserver,
  ) {
    this.#replay = new LogReplayer(this.#segments, observer)
    this.#disk = disk
    this.#files = files
    this.#newest = newest
    this.#logger = logger
  }

  async read(sequence: number): Promise<void> {
    const file = this.#files.get(sequence)
    if (!file) {
      this.#onDamage(sequence, 0, undefined)
      this.#end = { at: 0, nextNumber: this.#end.isEnded ? this.#end.nextNumber : undefined, isEnded: false }
      return
    }
    this.#segments.push(newSegment(sequence, file.slot, file.file, file.bytes))
    const bytes = file === this.#newest.file ? this.#newest.bytes : await this.#reader.read(file)
    if (file.badPages.size > 0) {
      this.#segments.active.hasBadSector = true
      this.#logger.warn('sector-unreadable', { detail: `the disk cannot read a sector of ${segmentName(file.slot)}` })
    }
    if (!this.#end.isEnded) this.#endPrevious(sequence, bytes)
    const walk = walkSegment(bytes, sequence, this.#end.nextNumber)
    let next = walk.next()
    for (; !next.done; next = walk.next()) {
      assert(this.#last?.file !== file || this.#last.step.at <= next.value.at, 'batches are replayed in order')
      this.#onStep(sequence, bytes, next.value)
      if (this.#last?.file !== file || next.value.summary?.kind !== BatchKind.early) this.#unprovenAt = next.value.at
      this.#last = { file, step: next.value }
    }
    this.#end = next.value
  }

  async finish(lastSequence: number, spares: readonly SegmentFile[]): Promise<RecoveredLog> {
    // A hidden batch may have been acknowledged, so this is no torn write. The log goes on in a new
    // segment, and the missing end mark shows the damage to later recoveries too.
    const isTailHidden = await this.#isNextBatchUnreadable(lastSequence)
    if (isTailHidden) this.#onDamage(lastSequence, this.#end.at, undefined)
    const nextSequence = isTailHidden ? lastSequence + 1 : lastSequence
    this.#replay.finish()
    const { nextNumber, at } = this.#end
    if (nextNumber === undefined) {
      throw new CordilleraError('LOG_DAMAGED', { detail: 'the segments of the Raft log contradict each other' })
    }
    const { groupStates, hasUnattributedDamage } = this.#replay
    const position = this.#segments.tryFind(nextSequence) ? at : undefined
    const previous = this.#last?.step.summary
    const segments = this.#segments
    auditGroupStates(groupStates.values(), segments, position)
    for (const { file } of segments) assert(!spares.some((spare) => spare.file === file), 'no segment is also a spare')
    this.#assertContinuesAfterLast(position, nextSequence)
    if (!isTailHidden) {
      await this.#overwriteBadPages()
      await this.#rewriteTail()
    }
    const active = this.#files.get(nextSequence)
    const isRewritten = active === this.#last?.file && this.#last?.step.kind === 'batch'
    if (active && !isRewritten) await this.#dropUnsyncedBlocks(active, at)
    this.#logger.info('log-recovered', { segments: segments.count, groups: groupStates.size, batch: nextNumber - 1 })
    return { segments, groupStates, position, nextSequence, nextNumber, previous, hasUnattributedDamage, spares }
  }

  async #isNextBatchUnreadable(sequence: number): Promise<boolean> {
    const file = this.#files.get(sequence)
    if (file === undefined || file.badPages.size === 0) return false
    const { at, nextNumber } = this.#end
    const bytes = file === this.#newest.file ? this.#newest.bytes : await this.#reader.read(file)
    const header = tryReadBatchHeader(bytes, at)
    const isNext = header?.sequence === sequence && header.number === nextNumber
    const end = at + (isNext ? header.byteLength : SECTOR_BYTES)
    return [...file.badPages].some((page) => page < end && page + PAGE_BYTES > at)
  }

  /**
   * Writes the zeros that the replay has seen in place of each unreadable page, which makes a drive
   * replace the sector. Until then, a write to only a part of that page would fail.
   */
  async #overwriteBadPages(): Promise<void> {
    for (const { file, bytes, badPages } of this.#files.values()) {
      for (const page of badPages) await file.write([Buffer.alloc(Math.min(PAGE_BYTES, bytes - page))], page)
      if (badPages.size > 0) await file.sync()
    }
  }

  #assertContinuesAfterLast(position: number | undefined, sequence: number): void {
    if (this.#last?.step.kind !== 'batch' || position === undefined) return
    const { at, summary } = this.#last.step
    const isAfter = summary.sequence < sequence || at + summary.byteLength <= position
    assert(isAfter, 'writing continues after the last intact batch')
  }

  /** Handles a previous segment that lacks its end mark. */
  #endPrevious(sequence: number, bytes: Buffer): void {
    const header = tryReadBatchHeader(bytes, SEGMENT_HEADER_BYTES)
    const { nextNumber } = this.#end
    const isOnlyMarkLost =
      header?.sequence === sequence && header.number - 1 === nextNumber && header.previous?.kind === BatchKind.end
    if (!isOnlyMarkLost) this.#onDamage(sequence - 1, this.#end.at, undefined)
    this.#end = { ...this.#end, nextNumber: undefined }
  }

  #onStep(sequence: number, bytes: Buffer, step: WalkStep): void {
    if (step.kind === 'damage') {
      this.#onDamage(sequence, step.at, step.summary?.groups)
      return
    }
    try {
      this.#replay.replayBatch(bytes, step.at, step.summary, step.number)
    } catch (error) {
      if (!hasCode(error, 'CORRUPT')) throw error
      this.#onDamage(sequence, step.at, step.summary.groups)
    }
  }

  #onDamage(segment: number, offset: number, groups: readonly ReplicaId[] | undefined): void {
    this.#logger.error('log-damaged', { segment, offset, groups: groups ?? 'all' })
    this.#replay.onDamage(groups)
  }

  /**
   * After a process crash or a failed fsync, the last batches may exist only in the page cache, so
   * this writes them again. It also erases the `early` batches that have survived beyond a tear,
   * because one of them could later pass for the successor of a new batch.
   */
  async #rewriteTail(): Promise<void> {
    if (this.#last?.step.kind !== 'batch') return
    const { file, step } = this.#last
    const from = this.#unprovenAt
    const keptEnd = step.at + step.summary.byteLength
    const bytes = file === this.#newest.file ? this.#newest.bytes : await this.#reader.read(file)
    if (keptEnd > file.syncedBytes) {
      await renewTail(this.#disk, file.file, { slot: file.slot, at: from, bytes: bytes.subarray(from, keptEnd) })
      this.#segments.find(file.sequence!).allocatedBytes = keptEnd
      return
    }
    await this.#dropUnsyncedBlocks(file, keptEnd)
    const zerosEnd = earlyHeadersEnd(bytes.subarray(0, file.syncedBytes), file.sequence!, keptEnd)
    const zeros = Buffer.alloc(zerosEnd - keptEnd)
    await file.file.write([Buffer.concat([bytes.subarray(from, keptEnd), zeros])], from)
    await file.file.sync()
  }

  /** Cuts off the blocks that a torn write may have added. The first `keptBytes` must be durable. */
  async #dropUnsyncedBlocks({ file, bytes, syncedBytes, sequence }: SegmentFile, keptBytes: number): Promise<void> {
    const size = Math.max(syncedBytes, keptBytes)
    if (size >= bytes) return
    await writeSyncedSize(file, size)
    await file.truncate(size)
    await file.sync()
    this.#segments.find(sequence!).allocatedBytes = size
  }
}
