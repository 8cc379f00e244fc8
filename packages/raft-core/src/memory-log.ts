import { assert, type LogIndex, NONE, type Term } from '@cordillera/base'
import type { Entry } from './entry.js'
import type { LogReader } from './log-reader.js'
import type { HardState } from './ready.js'

/**
 * A Raft log in memory, like etcd's `MemoryStorage`. A host that must survive a restart also writes
 * each `Ready` to disk, and replays those writes into a new log. A replica that has lost its log
 * must not return under the same id, because it could vote twice in a term.
 */
export class MemoryLog implements LogReader {
  hardState: HardState = { term: 0, vote: NONE, commitIndex: 0 }
  #compactedIndex: LogIndex = 0
  #compactedTerm: Term = 0
  #entries: Entry[] = []

  get compactedIndex(): LogIndex {
    return this.#compactedIndex
  }

  get lastIndex(): LogIndex {
    return this.#compactedIndex + this.#entries.length
  }

  termAt(index: LogIndex): Term | undefined {
    return index === this.#compactedIndex ? this.#compactedTerm : this.entryAt(index)?.term
  }

  entryAt(index: LogIndex): Entry | undefined {
    return this.#entries[index - this.#compactedIndex - 1]
  }

  entries(from: LogIndex, to: LogIndex, bytesMax: number): readonly Entry[] {
    assert(from > this.#compactedIndex && to <= this.lastIndex, 'the requested entries must exist')
    const found: Entry[] = []
    let bytes = 0
    for (let index = from; index <= to; index++) {
      const entry = this.entryAt(index)!
      bytes += entry.bytes.length
      if (found.length > 0 && bytes > bytesMax) break
      found.push(entry)
    }
    return found
  }

  /** Stores the writes of a `Ready`. The entries replace the log from the first one's index on. */
  append(entries: readonly Entry[], hardState: HardState | undefined): void {
    if (entries.length > 0) {
      const kept = entries[0]!.index - this.#compactedIndex - 1
      assert(kept >= 0 && kept <= this.#entries.length, 'a log must have no gaps')
      this.#entries.length = kept
      for (const entry of entries) this.#entries.push(entry)
    }
    if (hardState !== undefined) this.hardState = hardState
  }

  /** Drops the entries up to an applied `index`. A peer that lacks them then needs a snapshot. */
  compactTo(index: LogIndex): void {
    const term = this.termAt(index)
    assert(term !== undefined, 'the index to compact to must be in the log')
    this.#entries.splice(0, index - this.#compactedIndex)
    this.#compactedIndex = index
    this.#compactedTerm = term
  }

  /** Drops all entries, so that the log continues after a snapshot with this index and term. */
  reset(index: LogIndex, term: Term): void {
    this.#entries = []
    this.#compactedIndex = index
    this.#compactedTerm = term
  }
}
