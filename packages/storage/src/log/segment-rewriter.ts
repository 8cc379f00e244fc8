import type { Buffer } from 'node:buffer'
import { assert, CordilleraError, type Logger } from '@cordillera/base'
import type { BufferedGroupLog } from './buffered-group-log.js'
import { type EntryLoader, type GroupRun, neighboursEnd } from './entry-loader.js'
import { type PendingRecord, pendingBytes } from './pending-record.js'
import { LogRecordKind, RECORD_HEAD_BYTES } from './record.js'
import type { SegmentPool } from './segment-pool.js'
import type { Segment, SegmentTable } from './segment-table.js'

export interface SegmentRewriterOptions {
  readonly segments: SegmentTable
  readonly groups: ReadonlyMap<number, BufferedGroupLog>
  readonly loader: EntryLoader
  readonly logger: Logger
  readonly pool: SegmentPool
  readonly enqueue: (record: PendingRecord) => void
  readonly flush: () => Promise<void>
  readonly onFailure: (error: unknown) => void
}

/**
 * Rewriting starts once the log has this many segments. The delay gives groups time to compact the
 * oldest one's entries, which then need no copy.
 */
const SEGMENTS_KEPT = 3
/** A fuller segment stays, or a lagging group would be copied over and over. */
const LIVE_FRACTION_MAX = 1 / 8
/** Bytes rewritten per flush. Other groups wait for these batches, so they must be small. */
const CHUNK_BYTES = 256 * 1024

/**
 * Frees the oldest segment by copying its few live records to the end of the log.
 *
 * Idle groups keep a hard state and some entries forever, and would otherwise pin the whole log. A
 * segment with many live records is left to the host's compaction. One with an unreadable record
 * stays until the affected group is removed.
 *
 * This is the *rewrite* of TiKV's Raft Engine, except that the copies need no separate files.
 */
export class SegmentRewriter {
  readonly #options: SegmentRewriterOptions
  #running: Promise<void> | undefined
  /** The last segment that had an unreadable record. */
  #stuckSequence = 0
  #isStopped = false
  #chunkBytes = 0
  rewrittenEntries = 0

  constructor(options: SegmentRewriterOptions) {
    this.#options = options
  }

  tryBegin(): void {
    const { segments, pool } = this.#options
    if (this.#running || this.#isStopped || segments.keepsAll) return
    const oldest = segments.find(segments.headSequence)
    const kept = pool.isOversized(oldest) ? 2 : SEGMENTS_KEPT
    if (segments.active.sequence - oldest.sequence + 1 < kept || oldest.sequence === this.#stuckSequence) return
    if (oldest.liveBytes > Math.max(oldest.allocatedBytes, pool.targetBytes) * LIVE_FRACTION_MAX) return
    this.#running = this.#rewrite(oldest).finally(() => {
      this.#running = undefined
    })
  }

  async stop(): Promise<void> {
    this.#isStopped = true
    await this.#running
  }

  async #rewrite(segment: Segment): Promise<void> {
    try {
      await this.#rewriteStates(segment.sequence)
      await this.#rewriteEntries(segment.sequence)
      await this.#options.flush()
      const isStuck = segment.sequence === this.#stuckSequence
      assert(segment.references === 0 || isStuck, 'rewriting leaves nothing live in a segment')
    } catch (error) {
      // A failed or closing log has already notified its callers.
      if (!(error instanceof CordilleraError)) this.#options.onFailure(error)
    }
  }

  async #rewriteStates(sequence: number): Promise<void> {
    for (const group of [...this.#options.groups.values()]) {
      if (group.isRemoved || !group.onDisk.needsStateIn(sequence)) continue
      await this.#enqueue({ kind: LogRecordKind.rewrittenState, group })
    }
  }

  async #rewriteEntries(sequence: number): Promise<void> {
    const groupRuns: GroupRun[] = []
    for (const group of this.#options.groups.values()) {
      for (const run of group.onDisk.runsIn(sequence)) groupRuns.push({ group, run })
    }
    groupRuns.sort((a, b) => a.run.offset - b.run.offset)
    for (let start = 0; start < groupRuns.length;) {
      const end = neighboursEnd(groupRuns, start)
      const records = await this.#options.loader.readRecords(groupRuns.slice(start, end))
      for (let i = 0; i < records.length; i++) await this.#rewriteRecord(groupRuns[start + i]!, records[i]!)
      start = end
    }
  }

  async #rewriteRecord({ group, run }: GroupRun, record: Buffer | CordilleraError): Promise<void> {
    if (record instanceof CordilleraError) {
      this.#stuckSequence = run.sequence
      this.#options.logger.error('log-damaged', { ...record.details, detail: record.message })
    } else if (!group.isRemoved && group.onDisk.runs.findRecord(run.from, run.sequence, run.offset) >= 0) {
      this.rewrittenEntries += run.count
      await this.#enqueue({
        kind: LogRecordKind.rewrittenEntries,
        group,
        run,
        payload: record.subarray(RECORD_HEAD_BYTES),
      })
    }
  }

  async #enqueue(record: PendingRecord): Promise<void> {
    if (this.#isStopped) throw new CordilleraError('CLOSED')
    this.#options.enqueue(record)
    this.#chunkBytes += pendingBytes(record)
    if (this.#chunkBytes < CHUNK_BYTES) return
    this.#chunkBytes = 0
    await this.#options.flush()
  }
}
