import { assert, type LogIndex, type Term } from '@cordillera/base'
import type { HardState } from '@cordillera/raft-core'
import { EntryLocationTable, type EntryRun } from './entry-location-table.js'
import type { RewrittenState } from './record.js'
import type { SegmentTable } from './segment-table.js'

const NO_HARD_STATE: HardState = { term: 0, vote: 0, commitIndex: 0 }

/**
 * One group's state according to its log records, and the segments that hold them.
 *
 * Writing and replay call the same methods, so recovery rebuilds exactly this state. It excludes
 * records that are enqueued but not yet laid out in a batch.
 *
 * TiKV's Raft Engine calls this a group's memtable.
 */
export class OnDiskGroupState {
  readonly runs = new EntryLocationTable()
  hardState = NO_HARD_STATE
  flushedIndex: LogIndex = 0
  compactedIndex: LogIndex = 0
  compactedTerm: Term = 0
  damaged = false
  /** The number of the last batch that names this group. */
  batchNumber = 0
  #hardStateSequence = 0
  #flushedSequence = 0
  #baseSequence = 0

  get lastIndex(): LogIndex {
    return Math.max(this.runs.lastIndex, this.compactedIndex)
  }

  /**
   * Whether a record says where the log begins: a creation, compaction, reset or rewritten state.
   */
  get hasBase(): boolean {
    return this.#baseSequence > 0
  }

  /** The segment of each live record, other than entries. */
  get stateSequences(): number[] {
    return [this.#hardStateSequence, this.#flushedSequence, this.#baseSequence].filter((sequence) => sequence > 0)
  }

  /** Replaces all entries from the run's first index on. */
  addEntries(run: EntryRun, segments: SegmentTable): void {
    this.runs.truncateFrom(run.from, segments)
    this.runs.push(run, segments)
    // The truncation may have left only the compacted part of a run, which nothing would rewrite.
    this.runs.dropThrough(this.compactedIndex, segments)
  }

  rewriteEntries(run: EntryRun, segments: SegmentTable): void {
    this.runs.replace(run, this.compactedIndex, segments)
  }

  setHardState(hardState: HardState, sequence: number, segments: SegmentTable): void {
    this.hardState = hardState
    this.#hardStateSequence = repin(this.#hardStateSequence, sequence, segments)
  }

  setFlushed(index: LogIndex, sequence: number, segments: SegmentTable): void {
    this.flushedIndex = index
    this.#flushedSequence = repin(this.#flushedSequence, sequence, segments)
  }

  create(sequence: number, segments: SegmentTable): void {
    this.#baseSequence = repin(this.#baseSequence, sequence, segments)
  }

  compact(index: LogIndex, term: Term, sequence: number, segments: SegmentTable): void {
    this.#baseSequence = repin(this.#baseSequence, sequence, segments)
    if (index <= this.compactedIndex) return
    this.compactedIndex = index
    this.compactedTerm = term
    this.runs.dropThrough(index, segments)
  }

  reset(index: LogIndex, term: Term, sequence: number, segments: SegmentTable): void {
    this.#baseSequence = repin(this.#baseSequence, sequence, segments)
    this.compactedIndex = index
    this.compactedTerm = term
    this.runs.clear(segments)
  }

  rewrittenState(): RewrittenState {
    const { hardState, compactedIndex, compactedTerm, flushedIndex, lastIndex, damaged } = this
    return { hardState, compactedIndex, compactedTerm, flushedIndex, lastIndex, damaged }
  }

  /** Adopts the newer parts of a rewritten state. Drops only compacted entries. */
  rewriteState(state: RewrittenState, sequence: number, segments: SegmentTable): void {
    const known = this.hardState
    const newer = state.hardState.term >= known.term ? state.hardState : known
    const commitIndex = Math.max(known.commitIndex, state.hardState.commitIndex)
    this.setHardState({ term: newer.term, vote: newer.vote, commitIndex }, sequence, segments)
    this.setFlushed(Math.max(this.flushedIndex, state.flushedIndex), sequence, segments)
    this.compact(state.compactedIndex, state.compactedTerm, sequence, segments)
    this.damaged ||= state.damaged
  }

  /** Whether the segment holds a live record of this group, other than entries. */
  needsStateIn(sequence: number): boolean {
    return this.#hardStateSequence === sequence || this.#flushedSequence === sequence || this.#baseSequence === sequence
  }

  /** Whether the segment holds any live record of this group. */
  needs(sequence: number): boolean {
    return this.needsStateIn(sequence) || this.runs.hasRunIn(sequence)
  }

  runsIn(sequence: number): EntryRun[] {
    const runs: EntryRun[] = []
    for (let i = 0; i < this.runs.count; i++) {
      const run = this.runs.at(i)
      if (run.sequence === sequence) runs.push(run)
    }
    return runs
  }

  release(segments: SegmentTable): void {
    this.runs.clear(segments)
    for (const sequence of this.stateSequences) segments.release(sequence, 0)
    this.#hardStateSequence = 0
    this.#flushedSequence = 0
    this.#baseSequence = 0
  }
}

function repin(from: number, to: number, segments: SegmentTable): number {
  assert(to > 0 && to >= from, 'a record is superseded only by a later one')
  if (from === to) return to
  if (from > 0) segments.release(from, 0)
  segments.retain(to, 0)
  return to
}
