import { assert, type Clock, CordilleraError, type ReplicaId } from '@cordillera/base'
import { auditGroupStates } from './audit.js'
import { BufferedGroupLog, type LogServices } from './buffered-group-log.js'
import { type DiskResource, DiskResourceWaiter } from './disk-resource-waiter.js'
import { EntryCache } from './entry-cache.js'
import { EntryLoader } from './entry-loader.js'
import { GroupCommit } from './group-commit.js'
import type { GroupLog } from './group-log.js'
import { entryBytesMax, LogBatchWriter, type SyncSample } from './log-batch-writer.js'
import { logFailure } from './log-failure.js'
import { OnDiskGroupState } from './on-disk-group-state.js'
import type { PendingRecord, RecordOwner } from './pending-record.js'
import { LogRecordKind } from './record.js'
import { type RecoveredLog, type RecoveryOptions, recover } from './recovery.js'
import { SEGMENT_HEADER_BYTES } from './segment-format.js'
import { SegmentPool } from './segment-pool.js'
import { SegmentRewriter } from './segment-rewriter.js'
import { closeWhenIdle, type Segment, type SegmentTable } from './segment-table.js'

export interface MultiRaftLogOptions extends RecoveryOptions {
  readonly clock: Clock
  /** Segment file size. Every entry must fit in one segment. Default: 64 MiB. */
  readonly segmentBytes?: number
  /**
   * Segments end at about this size while the log is quiet. Without it, a quiet log has segments of
   * the full size too. Those would take nearly all the space of a small database.
   */
  readonly smallSegmentBytes?: number
  /** Segments of a busy log double up to this size. Default: `segmentBytes`. */
  readonly grownSegmentBytes?: number
  /** Cache for durable entries. A larger one burdens the garbage collector. Default: 16 MiB. */
  readonly cacheBytesMax?: number
  /** Size limit of a batch with several records. Default: 8 MiB. */
  readonly batchBytesMax?: number
  /** Log size that triggers `onLogBytesMax`. Default: 2 GiB. */
  readonly logBytesMax?: number
  /** Idle time before the log is sealed. Default: 100 ms. */
  readonly sealAfterMs?: number
  /** Without peers, the log pauses after a batch only if the next is waiting. Default: true. */
  readonly hasPeers?: boolean
  /** Old files kept for reuse, besides the next segment. Default: 2. */
  readonly sparesMax?: number
  /** Bytes zeroed per sync in a new segment. Default: 1 MiB. */
  readonly zeroChunkBytes?: number
  /** Delays preparing the next segment after opening, to keep startup fast. Default: 0. */
  readonly prepareAfterMs?: number
  /** Zeroing pauses while the disk has less free space than this. Default: 0. */
  readonly freeBytesMin?: () => number
  /** True if most batches go through `flushUnsynced`, so that zeroing is not worth its cost. */
  readonly syncsRarely?: boolean | undefined
  /** Called after every batch, even an empty one. */
  readonly syncObserver?: (sample: SyncSample) => void
  /** Gets the last batch with entries as soon as it is durable, before its flush resolves. */
  readonly onEntriesDurable?: ((batch: number) => void) | undefined
  /**
   * Runs before the first batch is written, which could hide a lost end or free the segments that a
   * repair needs. It may enqueue records, but not flush. If it throws, `open` fails.
   */
  readonly onRecovered?: (log: MultiRaftLog) => void | Promise<void>
  /** Frees no segment, so that an interrupted repair finds all entries again. Default: false. */
  readonly keepsSegments?: boolean
  /** Reports the groups that pin the oldest segment, once per segment. */
  readonly onLogBytesMax?: (groups: readonly ReplicaId[]) => void
}

/** The fields up to `loads` are totals since the log was opened. The rest are current values. */
export interface RaftLogStats {
  readonly syncs: number
  readonly records: number
  readonly entries: number
  readonly bytes: number
  readonly rewrittenEntries: number
  readonly recycledSegments: number
  readonly loads: number
  readonly segments: number
  readonly logBytes: number
  /** The files that wait to become segments. */
  readonly spareBytes: number
  readonly cacheBytes: number
  /** Age of the current write, or of the wait for a segment. 0 when idle. */
  readonly writingForMs: number
  /** The disk has no room for the next segment. */
  readonly spaceShort: boolean
  /** The resource that the current write is waiting for, if any. */
  readonly lacking: DiskResource | undefined
}

/** The options, with the defaults that the log itself fills in. */
interface Settings extends MultiRaftLogOptions {
  readonly segmentBytes: number
  readonly cacheBytesMax: number
  readonly batchBytesMax: number
  readonly logBytesMax: number
  readonly sealAfterMs: number
  readonly sparesMax: number
  readonly zeroChunkBytes: number
  readonly freeBytesMin: () => number
}

const MIB = 1024 * 1024
/** A quiet log needs no more than this many small files. */
const QUIET_FILES_MAX = 6
/** About the size of a group's rewritten state. */
const GROUP_BYTES = 100

/**
 * The write-ahead log that all Raft groups of a store share, so that one synced write serves them
 * all. The caller must lock the directory. After a disk failure, every write fails with
 * `DISK_FAILED`. After a broken invariant, every write fails with `INTERNAL`. A lack of space or of
 * file descriptors is no failure: the write waits.
 *
 * As in TiKV's Raft Engine, the index of the entries is only in memory, and opening rebuilds it.
 */
export class MultiRaftLog {
  readonly #settings: Settings
  readonly #groups = new Map<ReplicaId, BufferedGroupLog>()
  readonly #segments: SegmentTable
  readonly #pool: SegmentPool
  readonly #wait: DiskResourceWaiter
  readonly #writer: LogBatchWriter
  readonly #commit: GroupCommit
  readonly #cache: EntryCache
  readonly #loader: EntryLoader
  readonly #rewriter: SegmentRewriter
  readonly #services: LogServices
  readonly #counts = { syncs: 0, records: 0, entries: 0, bytes: 0 }
  #closing: Promise<void> | undefined
  #reportedSequence = 0
  /**
   * Records of unknown groups were lost. All groups that existed then are damaged, including those
   * that are now missing from the log.
   */
  readonly hasUnattributedDamage: boolean
  /** The last batch that recovery found, or 0. It reveals a log that was rolled back. */
  readonly recoveredBatch: number

  /**
   * Recovers the log (see decision 0016). Throws `LOG_DAMAGED` if no batch of a used log is
   * usable, `DIRECTORY_INVALID` for another format, and `DISK_FAILED` on I/O errors.
   */
  static async open(options: MultiRaftLogOptions): Promise<MultiRaftLog> {
    const settings = parse(options)
    try {
      await settings.disk.syncDirectory()
      const recovered = await recover(settings)
      let log: MultiRaftLog | undefined
      const wait = new DiskResourceWaiter(settings)
      const pool = newPool({ ...settings, wait }, recovered, (error) => {
        if (log) log.#commit.fail(error)
      })
      if (recovered.position === undefined) recovered.segments.push(await pool.take(recovered.nextSequence))
      log = new MultiRaftLog(settings, recovered, pool, wait)
      await log.#begin()
      wait.allow(true)
      return log
    } catch (error) {
      if (error instanceof CordilleraError) throw error
      throw logFailure('the Raft log could not be opened', error)
    }
  }

  private constructor(settings: Settings, recovered: RecoveredLog, pool: SegmentPool, wait: DiskResourceWaiter) {
    const { clock, segmentBytes } = settings
    const { segments } = recovered
    this.#settings = settings
    this.#segments = segments
    segments.keepsAll = settings.keepsSegments ?? false
    this.#pool = pool
    this.#wait = wait
    this.#cache = new EntryCache(settings.cacheBytesMax)
    this.#loader = new EntryLoader(segments, this.#cache, clock, {
      isWritten: (run) => this.#writer.isWritten(run),
      flush: () => this.#commit.flush(),
    })
    this.hasUnattributedDamage = recovered.hasUnattributedDamage
    this.recoveredBatch = recovered.nextNumber - 1
    this.#writer = new LogBatchWriter(
      {
        clock,
        segments,
        pool,
        wait,
        segmentBytes,
        batchBytesMax: settings.batchBytesMax,
        onEntriesDurable: settings.onEntriesDurable,
        onSync: (sample) => this.#onSync(sample),
        onFreed: (segment) => this.#assertUnneeded(segment),
      },
      recovered,
    )
    this.#commit = new GroupCommit({
      clock,
      writer: this.#writer,
      hasPeers: settings.hasPeers ?? true,
      sealAfterMs: settings.sealAfterMs,
      onDurable: (groups) => this.#onDurable(groups),
      onFailure: ({ message, cause }) => {
        if (!wait.hasGivenUp) settings.logger.error('log-failed', { detail: message, cause: String(cause) })
      },
    })
    this.#services = {
      cache: this.#cache,
      entryBytesMax: entryBytesMax(segmentBytes),
      assertWritable: () => this.#assertOpen(),
      enqueue: (record: PendingRecord) => this.#commit.enqueue(record),
      loadInto: (group, from, to, bytesMax) => this.#load(group, from, to, bytesMax),
    }
    for (const [id, onDisk] of recovered.groupStates) {
      this.#groups.set(id, new BufferedGroupLog(id, onDisk, this.#services, { isCreated: true }))
    }
    this.#rewriter = new SegmentRewriter({
      segments,
      groups: this.#groups,
      loader: this.#loader,
      logger: settings.logger,
      pool,
      enqueue: this.#services.enqueue,
      flush: () => this.#commit.flush(),
      onFailure: (error) => this.#commit.fail(error),
    })
  }

  get failure(): CordilleraError | undefined {
    return this.#commit.failure
  }

  /** The number of the last durable batch. Batches are numbered across restarts. */
  get durableBatch(): number {
    return this.#writer.durableBatch
  }

  get groups(): ReadonlyMap<ReplicaId, GroupLog> {
    return this.#groups
  }

  /** Creates an empty group, which becomes durable with its first write. Never reuse an id. */
  createGroup(replicaId: ReplicaId): GroupLog {
    this.#assertOpen()
    assert(!this.#groups.has(replicaId), 'a group is created once')
    const group = new BufferedGroupLog(replicaId, new OnDiskGroupState(), this.#services, { isCreated: false })
    this.#groups.set(replicaId, group)
    return group
  }

  /** Durable with the next flush. Do not use the group's handle afterwards. */
  removeGroup(replicaId: ReplicaId): void {
    this.#assertOpen()
    const group = this.#groups.get(replicaId)
    if (!group) return
    this.#groups.delete(replicaId)
    group.onRemoved()
    if (group.isCreated) this.#services.enqueue({ kind: LogRecordKind.removal, group })
  }

  /**
   * Makes all enqueued records durable. Send votes and acknowledgements only after this resolves.
   * Calls during a write share the next one. A failed sync is never retried.
   */
  flush(): Promise<void> {
    return this.#flush(true)
  }

  /**
   * Like {@link flush}, but the records survive only a crash of the process until the next sync,
   * which follows within half a second (decision 0022). Only a store without peers may rely on it.
   */
  flushUnsynced(): Promise<void> {
    return this.#flush(false)
  }

  /** Makes the records of all finished flushes durable. It costs nothing if they already are. */
  async sync(): Promise<void> {
    if (this.#writer.unsyncedSinceMs !== undefined) await this.#commit.flush()
  }

  #flush(wantsSync: boolean): Promise<void> {
    if (this.#closing && !this.#commit.failure) return Promise.reject(new CordilleraError('CLOSED'))
    return this.#commit.flush(wantsSync)
  }

  /** From now on, a write that lacks space or a descriptor fails. Closing has the same effect. */
  stopWaiting(): void {
    this.#wait.allow(false)
  }

  /** Reads no entries back from disk until `event` settles. */
  delayLoads(event: Promise<unknown>): void {
    this.#loader.delayUntil(event)
  }

  /** Writes an empty batch if the log is idle, so that `syncObserver` gets a sample. */
  probe(): void {
    if (!this.#closing) this.#commit.probe()
  }

  /** Takes a step towards small segments, if there is one. Call it every second. */
  shrinkIfQuiet(): void {
    const { smallBytes, spareBytes } = this.#pool
    const segments = this.#segments
    if (this.#closing || this.failure || !this.#writer.isQuiet || smallBytes === this.#settings.segmentBytes) return
    if (segments.allocatedBytes + spareBytes <= QUIET_FILES_MAX * smallBytes) return
    // Compactions count only once they are written. A failure is reported by `onFailure`.
    this.#commit.flush().catch(() => {})
    const liveBytes = [...segments].reduce((sum, { liveBytes }) => sum + liveBytes, this.#groups.size * GROUP_BYTES)
    if (liveBytes > smallBytes / 2) return
    this.#pool.shrink()
    this.freeUnneeded()
  }

  /** Takes a step towards freeing old segments, which otherwise waits for the next writes. */
  freeUnneeded(): void {
    const segments = this.#segments
    if (this.#closing || this.failure) return
    this.#commit.flush().catch(() => {})
    this.#rewriter.tryBegin()
    if (this.#writer.hasOutgrownSegment || segments.tryFind(segments.headSequence - 1)) this.#commit.probe()
  }

  /** Flushes, seals and closes. Idempotent. Rejects with `DISK_FAILED` if the disk has failed. */
  close({ isTrimming } = { isTrimming: false }): Promise<void> {
    this.#closing ??= this.#close(isTrimming)
    return this.#closing
  }

  /** Disk space that the segment being prepared still needs. */
  get unpreparedBytes(): number {
    return this.#pool.unpreparedBytes
  }

  /** The size of the segments that the log prepares at present. */
  get preparedBytes(): number {
    return this.#pool.targetBytes
  }

  /** How much more the log can write into the files that it has already allocated. */
  get roomBytes(): number {
    return Math.max(0, this.#segments.active.allocatedBytes - this.#writer.position) + this.#pool.spareBytes
  }

  get stats(): RaftLogStats {
    return {
      rewrittenEntries: this.#rewriter.rewrittenEntries,
      recycledSegments: this.#pool.recycled,
      loads: this.#loader.loads,
      segments: this.#segments.count,
      logBytes: this.#segments.allocatedBytes,
      spareBytes: this.#pool.spareBytes,
      cacheBytes: this.#cache.bytes,
      writingForMs: this.#writer.writingForMs,
      spaceShort: this.#pool.spaceShort,
      lacking: this.#wait.lacking,
      ...this.#counts,
    }
  }

  /** Makes the damage marks durable and seals the log before it is used. */
  async #begin(): Promise<void> {
    // A group may have lost its base, so its mark must precede all its other records.
    for (const group of this.#groups.values()) {
      if (group.damaged) this.#services.enqueue({ kind: LogRecordKind.rewrittenState, group })
    }
    await this.#settings.onRecovered?.(this)
    this.#pool.prepare(this.#segments.active.sequence + 1, this.#settings.prepareAfterMs)
    await this.#commit.seal()
  }

  async #close(isTrimming: boolean): Promise<void> {
    this.stopWaiting()
    try {
      await this.#rewriter.stop()
      await this.#commit.close()
      this.#audit()
      await this.#writer.noteSyncedSize()
      if (isTrimming) await this.#writer.trim()
    } catch (error) {
      // Every flush that has resolved is durable, and the next start drops the unfinished batch.
      if (!this.#wait.hasGivenUp) throw error
    } finally {
      await this.#pool.close()
      for (const segment of this.#segments) await closeWhenIdle(segment)
    }
  }

  #audit(): void {
    try {
      const groupStates = [...this.#groups.values()].filter(({ isCreated }) => isCreated).map(({ onDisk }) => onDisk)
      auditGroupStates(groupStates, this.#segments, this.#writer.position)
    } catch (error) {
      this.#commit.fail(error)
      throw this.#commit.failure
    }
  }

  /** Asks the groups themselves, because a wrong reference count would destroy their records. */
  #assertUnneeded({ sequence }: Segment): void {
    for (const { onDisk } of this.#groups.values()) assert(!onDisk.needs(sequence), 'no group needs a freed segment')
  }

  async #load(group: BufferedGroupLog, from: number, to: number, bytesMax: number): Promise<void> {
    this.#assertOpen()
    await this.#loader.load(group, from, to, bytesMax).catch((error) => {
      throw error instanceof CordilleraError ? error : logFailure('the Raft log could not be read', error)
    })
  }

  #onSync(sample: SyncSample): void {
    this.#counts.syncs++
    this.#counts.records += sample.records
    this.#counts.entries += sample.entries
    this.#counts.bytes += sample.bytes
    this.#settings.syncObserver?.(sample)
  }

  #onDurable(groups: readonly RecordOwner[]): void {
    for (const group of groups) group.onDurable()
    this.#cache.evict()
    this.#rewriter.tryBegin()
    if (this.#segments.count > 1 && this.#segments.allocatedBytes > this.#settings.logBytesMax) this.#reportSize()
  }

  #reportSize(): void {
    const { headSequence } = this.#segments
    if (headSequence <= this.#reportedSequence) return
    this.#reportedSequence = headSequence
    const groups: ReplicaId[] = []
    for (const { replicaId, onDisk } of this.#groups.values()) {
      if (onDisk.needs(headSequence)) groups.push(replicaId)
    }
    this.#settings.onLogBytesMax?.(groups)
  }

  #assertOpen(): void {
    if (this.#commit.failure) throw this.#commit.failure
    if (this.#closing) throw new CordilleraError('CLOSED')
  }
}

function newPool(
  settings: Settings & { readonly wait: DiskResourceWaiter },
  recovered: RecoveredLog,
  onFailure: (error: unknown) => void,
): SegmentPool {
  const pool = new SegmentPool({ ...settings, onFailure })
  const sizes = [...Array.from(recovered.segments, (s) => s.allocatedBytes), ...recovered.spares.map((s) => s.bytes)]
  for (const bytes of sizes) pool.growTo(bytes)
  for (const { slot } of recovered.segments) pool.claimSlot(slot)
  for (const { slot } of recovered.spares) pool.claimSlot(slot)
  const newestLast = [...recovered.spares].sort((a, b) => (a.sequence ?? 0) - (b.sequence ?? 0))
  for (const { slot, file, bytes, badPages } of newestLast) {
    pool.addSpare({ slot, file, allocatedBytes: bytes, hasBadSector: badPages.size > 0 })
  }
  return pool
}

function parse(options: MultiRaftLogOptions): Settings {
  const settings = {
    /**
     * Holds several of the largest entries. Space is freed in whole segments, so larger ones waste
     * more.
     */
    segmentBytes: 64 * MIB,
    cacheBytesMax: 16 * MIB,
    /**
     * All groups wait for a batch, so its write must stay short. Smaller ones would need more
     * syncs.
     */
    batchBytesMax: 8 * MIB,
    /** A start reads the whole log, so this bounds its time. */
    logBytesMax: 2048 * MIB,
    /** A seal costs a sync. This is longer than the gaps between the writes of a busy log. */
    sealAfterMs: 100,
    /** Reuse saves zeroing a new file, but each spare takes the space of a segment. */
    sparesMax: 2,
    /** The log's own syncs compete with these for the disk, so each must be short. */
    zeroChunkBytes: MIB,
    freeBytesMin: () => 0,
    ...options,
  }
  if (settings.segmentBytes % SEGMENT_HEADER_BYTES !== 0 || settings.segmentBytes < 4 * SEGMENT_HEADER_BYTES) {
    throw new CordilleraError('CONFIG_INVALID', { detail: 'segmentBytes must be a multiple of 4096, at least 16 KiB' })
  }
  return settings
}
