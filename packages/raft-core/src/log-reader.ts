import type { LogIndex, Term } from '@cordillera/base'
import type { Entry } from './entry.js'

/**
 * A synchronous view of the host's log. It includes all entries that the host has taken in a
 * `Ready`, even those that are not durable yet.
 */
export interface LogReader {
  /** The index just before the first retained entry. */
  readonly compactedIndex: LogIndex
  /** Equals `compactedIndex` when the log is empty. */
  readonly lastIndex: LogIndex
  /** Defined from `compactedIndex` through `lastIndex`. Never reads the disk. */
  termAt(index: LogIndex): Term | undefined
  /**
   * Returns as many entries of `[from, to]` as are in memory and fit in `bytesMax`, but at least
   * one. Returns undefined if the entry at `from` is not in memory.
   */
  entries(from: LogIndex, to: LogIndex, bytesMax: number): readonly Entry[] | undefined
}
