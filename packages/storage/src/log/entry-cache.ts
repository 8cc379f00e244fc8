import { assert, type LogIndex } from '@cordillera/base'
import type { Entry } from '@cordillera/raft-core'

/** The `pinnedFrom` of a tail whose entries are all durable. It is above every index. */
export const NOTHING_PINNED: LogIndex = Number.MAX_SAFE_INTEGER

/** Estimated memory per entry, in addition to its bytes. */
const ENTRY_OVERHEAD_BYTES = 96

/**
 * The newest entries of one group. Mutating methods return the bytes that they add or free. Entries
 * stay pinned until they are durable, so an entry that is missing here is on disk.
 */
export class CachedLogTail {
  #entries: Entry[] = []
  #start = 0
  #firstIndex: LogIndex
  /** Entries from this index on are not durable yet, and must not be evicted. */
  pinnedFrom: LogIndex = NOTHING_PINNED
  /** True if the tail has grown since the cache last considered it for eviction. */
  isFresh = false

  constructor(nextIndex: LogIndex) {
    this.#firstIndex = nextIndex
  }

  /** In an empty tail, the next index to append. */
  get firstIndex(): LogIndex {
    return this.#firstIndex
  }

  get count(): number {
    return this.#entries.length - this.#start
  }

  tryGet(index: LogIndex): Entry | undefined {
    const position = index - this.#firstIndex
    return position < 0 ? undefined : this.#entries[this.#start + position]
  }

  append(entries: readonly Entry[]): number {
    let bytes = 0
    for (const entry of entries) {
      this.#entries.push(entry)
      bytes += entry.bytes.length + ENTRY_OVERHEAD_BYTES
    }
    return bytes
  }

  /** Drops `index` and all later entries. */
  truncateFrom(index: LogIndex): number {
    const keep = Math.max(0, Math.min(this.count, index - this.#firstIndex))
    if (keep === this.count && keep > 0) return 0
    const bytes = cachedBytes(this.#entries, this.#start + keep)
    this.#entries.length = this.#start + keep
    if (keep === 0) this.#firstIndex = index
    return bytes
  }

  dropThrough(index: LogIndex): number {
    const gone = Math.max(0, Math.min(this.count, index + 1 - this.#firstIndex))
    return this.#shift(gone)
  }

  reset(nextIndex: LogIndex): number {
    const bytes = cachedBytes(this.#entries, this.#start)
    this.#entries = []
    this.#start = 0
    this.#firstIndex = nextIndex
    return bytes
  }

  /** Evicts the older half of the unpinned entries. The newest are often not applied yet. */
  evict(): number {
    const evictable = Math.min(this.count, this.pinnedFrom - this.#firstIndex)
    if (evictable <= 0) return 0
    return this.#shift(Math.ceil(evictable / 2))
  }

  #shift(count: number): number {
    const end = this.#start + count
    const bytes = cachedBytes(this.#entries, this.#start, end)
    this.#start = end
    this.#firstIndex += count
    if (this.#start * 2 >= this.#entries.length) {
      this.#entries.splice(0, this.#start)
      this.#start = 0
    } else {
      this.#entries.fill(undefined as unknown as Entry, end - count, end)
    }
    return bytes
  }
}

/** Entries that were read back from disk. */
export interface LoadedWindow {
  readonly owner: object
  readonly from: LogIndex
  readonly entries: readonly Entry[]
  readonly bytes: number
}

/**
 * Limits the memory of all tails and loaded windows. Tails shrink in turn, but one that has grown
 * since its last turn is passed over. Unlike a strict order of use, that costs an append nothing.
 *
 * Windows get a quarter of the limit and are evicted oldest first. A new window stays until its
 * reader has had a turn. {@link reserve} delays other loads meanwhile, to prevent thrashing.
 */
export class EntryCache {
  readonly #bytesMax: number
  readonly #windowBytesMax: number
  readonly #tails = new Set<CachedLogTail>()
  #windows: LoadedWindow[] = []
  #tailBytes = 0
  #windowBytes = 0
  #reservedBytes = 0
  readonly #waiting: { bytes: number; resolve: () => void }[] = []

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax
    this.#windowBytesMax = Math.floor(bytesMax / 4)
  }

  get bytes(): number {
    return this.#tailBytes + this.#windowBytes
  }

  count(bytes: number): void {
    this.#tailBytes += bytes
  }

  touch(tail: CachedLogTail): void {
    if (!tail.isFresh) this.#tails.add(tail)
    tail.isFresh = true
  }

  forget(tail: CachedLogTail): void {
    tail.isFresh = false
    this.#tails.delete(tail)
  }

  /** Shrinks to the limit, as far as pinned entries allow. */
  evict(): void {
    assert(this.#tailBytes >= 0 && this.#windowBytes >= 0, 'the cache frees no more than it has counted')
    let pinnedTails = 0
    while (this.bytes > this.#bytesMax && pinnedTails < this.#tails.size) {
      const tail: CachedLogTail = this.#tails.values().next().value!
      const { isFresh } = tail
      const bytes = isFresh ? 0 : tail.evict()
      this.#tailBytes -= bytes
      assert(tail.firstIndex <= tail.pinnedFrom, 'pinned entries stay in memory')
      pinnedTails = bytes === 0 && !isFresh ? pinnedTails + 1 : 0
      this.forget(tail)
      if (tail.count > 0) this.#tails.add(tail)
    }
  }

  /** Resolves when `bytes` may be loaded. Pair with {@link release}. */
  reserve(bytes: number): Promise<void> | undefined {
    if (this.#waiting.length === 0 && this.#fits(bytes)) {
      this.#reservedBytes += bytes
      return undefined
    }
    return new Promise((resolve) => this.#waiting.push({ bytes, resolve }))
  }

  release(bytes: number): void {
    this.#reservedBytes -= bytes
    while (this.#waiting.length > 0 && this.#fits(this.#waiting[0]!.bytes)) {
      const next = this.#waiting.shift()!
      this.#reservedBytes += next.bytes
      next.resolve()
    }
  }

  adjustReserved(bytes: number): void {
    this.#reservedBytes += bytes
  }

  addWindow(window: LoadedWindow): void {
    this.#windows.push(window)
    this.#windowBytes += window.bytes
    let gone = 0
    while (this.#windowBytes > this.#windowBytesMax + this.#reservedBytes && gone < this.#windows.length - 1) {
      this.#windowBytes -= this.#windows[gone++]!.bytes
    }
    if (gone > 0) this.#windows.splice(0, gone)
    this.evict()
  }

  findWindow(owner: object, index: LogIndex): LoadedWindow | undefined {
    for (let i = this.#windows.length - 1; i >= 0; i--) {
      const window = this.#windows[i]!
      if (window.owner === owner && window.from <= index && index < window.from + window.entries.length) return window
    }
    return undefined
  }

  dropWindows(owner: object): void {
    if (this.#windows.length === 0) return
    this.#windows = this.#windows.filter((window) => {
      if (window.owner === owner) this.#windowBytes -= window.bytes
      return window.owner !== owner
    })
  }

  #fits(bytes: number): boolean {
    return this.#reservedBytes === 0 || this.#reservedBytes + bytes <= this.#windowBytesMax
  }
}

export function cachedBytes(entries: readonly Entry[], start: number, end = entries.length): number {
  let bytes = 0
  for (let i = start; i < end; i++) bytes += entries[i]!.bytes.length + ENTRY_OVERHEAD_BYTES
  return bytes
}
