import { assert, type LogIndex, type Term } from '@cordillera/base'
import { type Entry, EntryType, isConfChange } from './entry.js'
import type { LogReader } from './log-reader.js'

/**
 * The host's log, plus the pending entries that the host has not taken yet.
 *
 * Each sync in flight records the last index that it will make durable. Truncation lowers those
 * indexes, because an earlier sync covers the old entries and not their replacements (the ABA
 * problem). The caller ensures that committed entries are never replaced.
 */
export class RaftLogView {
  readonly #reader: LogReader
  #pending: Entry[] = NO_PENDING
  #pendingFrom: LogIndex = Number.MAX_SAFE_INTEGER
  #syncs: PendingSync[] = NO_SYNCS
  /** Ascending indexes of the unapplied configuration changes appended since startup. */
  #changes: LogIndex[] = NO_CHANGES
  /** Entries up to here were recovered from disk. Any of them may be a configuration change. */
  readonly #unknownTo: LogIndex
  lastIndex: LogIndex
  lastTerm: Term
  /** The log on disk matches this log up to here. */
  durableIndex: LogIndex
  /** Every entry after this index is a `command`. Truncation does not lower it. */
  onlyCommandsAfter: LogIndex

  constructor(reader: LogReader) {
    this.#reader = reader
    this.lastIndex = reader.lastIndex
    this.lastTerm = reader.termAt(reader.lastIndex) ?? 0
    this.durableIndex = reader.lastIndex
    this.#unknownTo = reader.lastIndex
    this.onlyCommandsAfter = reader.lastIndex
  }

  get compactedIndex(): LogIndex {
    return this.#reader.compactedIndex
  }

  get hasPending(): boolean {
    return this.#pending.length > 0
  }

  get isSyncing(): boolean {
    return this.#syncs.length > 0
  }

  /** Defined from `compactedIndex` through `lastIndex`. */
  termAt(index: LogIndex): Term | undefined {
    if (index === this.lastIndex) return this.lastTerm
    if (index > this.lastIndex) return undefined
    return index >= this.#pendingFrom ? this.#pending[index - this.#pendingFrom]!.term : this.#reader.termAt(index)
  }

  append(entry: Entry): void {
    assert(entry.index === this.lastIndex + 1 && entry.term >= this.lastTerm, 'an entry must continue the log')
    this.#push(entry)
  }

  /** Truncates the log at the index of `entries[start]`, then appends the entries from there. */
  replace(entries: readonly Entry[], start: number): void {
    const from = entries[start]!.index
    assert(from > this.compactedIndex && from <= this.lastIndex + 1, 'new entries must overlap or continue the log')
    if (from <= this.lastIndex) this.#truncateFrom(from)
    for (let i = start; i < entries.length; i++) this.#push(entries[i]!)
  }

  /** Like `LogReader.entries`, but includes pending entries. May return fewer than would fit. */
  slice(from: LogIndex, to: LogIndex, bytesMax: number): readonly Entry[] | undefined {
    if (from < this.#pendingFrom) return this.#reader.entries(from, Math.min(to, this.#pendingFrom - 1), bytesMax)
    const pending = this.#pending
    const start = from - this.#pendingFrom
    const endMax = Math.min(to - this.#pendingFrom + 1, pending.length)
    let end = start + 1
    for (let bytes = pending[start]!.bytes.length; end < endMax; end++) {
      bytes += pending[end]!.bytes.length
      if (bytes > bytesMax) break
    }
    return start === 0 && end === pending.length && to >= this.lastIndex ? pending : pending.slice(start, end)
  }

  /** Searches back from `index` for an entry that has a term of at most `term` or is compacted. */
  findByTerm(index: LogIndex, term: Term): LogIndex {
    let at = Math.min(index, this.lastIndex)
    for (; at > 0; at--) {
      const termHere = this.termAt(at)
      if (termHere === undefined || termHere <= term) break
    }
    return at
  }

  /** Whether `(from, to]` may contain a configuration change. */
  mayChangeBetween(from: LogIndex, to: LogIndex): boolean {
    return from < Math.min(to, this.#unknownTo) || this.#changes.some((index) => index > from && index <= to)
  }

  /** Forgets the configuration changes up to `index`. */
  onApplied(index: LogIndex): void {
    while (this.#changes.length > 0 && this.#changes[0]! <= index) this.#changes.shift()
  }

  /** Replaces the log with a snapshot. The host must reset its own log before the next read. */
  restart(index: LogIndex, term: Term): void {
    if (index < this.lastIndex) this.#truncateFrom(index + 1)
    this.#pending = NO_PENDING
    this.#pendingFrom = Number.MAX_SAFE_INTEGER
    this.#changes = NO_CHANGES
    this.lastIndex = index
    this.lastTerm = term
    this.durableIndex = index
  }

  /** The last index that the host has taken, and can therefore load. */
  get handedIndex(): LogIndex {
    return Math.min(this.lastIndex, this.#pendingFrom - 1)
  }

  /** Hands the pending entries to the host. From now on they are read from the host's log. */
  takePending(): readonly Entry[] {
    const taken = this.#pending
    this.#pending = NO_PENDING
    this.#pendingFrom = Number.MAX_SAFE_INTEGER
    return taken
  }

  /** Records that the sync `token` covers the whole current log. Call after `takePending`. */
  beginSync(token: number): void {
    if (this.#syncs === NO_SYNCS) this.#syncs = []
    this.#syncs.push({ token, lastIndex: this.lastIndex })
  }

  /** Completes all syncs up to `token`. Returns whether `durableIndex` advanced. */
  onSynced(token: number): boolean {
    const before = this.durableIndex
    while (this.#syncs.length > 0 && this.#syncs[0]!.token <= token) {
      const { lastIndex } = this.#syncs.shift()!
      if (lastIndex > this.durableIndex) this.durableIndex = lastIndex
    }
    return this.durableIndex > before
  }

  #push(entry: Entry): void {
    if (this.#pending.length === 0) {
      this.#pending = [entry]
      this.#pendingFrom = entry.index
    } else {
      this.#pending.push(entry)
    }
    this.lastIndex = entry.index
    this.lastTerm = entry.term
    if (entry.type !== EntryType.command) this.onlyCommandsAfter = Math.max(this.onlyCommandsAfter, entry.index)
    if (isConfChange(entry.type)) this.#changes = [...this.#changes, entry.index]
  }

  #truncateFrom(from: LogIndex): void {
    if (from <= this.#pendingFrom) {
      this.#pending = NO_PENDING
      this.#pendingFrom = Number.MAX_SAFE_INTEGER
    } else {
      this.#pending.length = from - this.#pendingFrom
    }
    for (const sync of this.#syncs) if (sync.lastIndex >= from) sync.lastIndex = from - 1
    if (this.durableIndex >= from) this.durableIndex = from - 1
    while (this.#changes.length > 0 && this.#changes.at(-1)! >= from) this.#changes.pop()
  }
}

interface PendingSync {
  readonly token: number
  lastIndex: LogIndex
}

/** Shared to avoid allocations. Never push to these. */
const NO_PENDING: Entry[] = []
const NO_SYNCS: PendingSync[] = []
const NO_CHANGES: LogIndex[] = []
